package periods

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// texts returns all strings of an alphabet up to a length.
func texts(alphabet string, length int) []string {
	all := []string{""}
	for i := 0; len(all[i]) < length; i++ {
		for _, letter := range alphabet {
			all = append(all, all[i]+string(letter))
		}
	}
	return all
}

// TestTypes compares all short subscriptions by the event types that they match. A wrong "covered"
// or a wrong "no overlap" would lose events.
func TestTypes(t *testing.T) {
	eventTypes := texts("abc", 5)
	matched := make(map[string][]bool)
	for _, subscription := range texts("ab*", 3) {
		pattern := regexp.MustCompile("^" + strings.ReplaceAll(subscription, "*", ".*") + "$")
		for _, eventType := range eventTypes {
			matched[subscription] = append(matched[subscription], pattern.MatchString(eventType))
		}
	}
	for wide, ofWide := range matched {
		for narrow, ofNarrow := range matched {
			subset := true
			overlap := false
			for i := range eventTypes {
				subset = subset && (ofWide[i] || !ofNarrow[i])
				overlap = overlap || ofWide[i] && ofNarrow[i]
			}
			if covers(wide, narrow) != subset {
				t.Errorf("covers(%q, %q) = %t", wide, narrow, !subset)
			}
			if overlap && !mayOverlap([]string{wide}, []string{narrow}) {
				t.Errorf("%q and %q overlap", wide, narrow)
			}
		}
	}
}

func TestPatterns(t *testing.T) {
	got := Patterns([]string{`Mail_*`, `100%\`})
	if want := []string{`Mail\_%`, `100\%\\`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
