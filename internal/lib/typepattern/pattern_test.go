package typepattern

import (
	"regexp"
	"strings"
	"testing"
)

// texts returns all strings of at most length characters from alphabet.
func texts(alphabet string, length int) []string {
	all := []string{""}
	for i := 0; len(all[i]) < length; i++ {
		for _, letter := range alphabet {
			all = append(all, all[i]+string(letter))
		}
	}
	return all
}

// TestPairs compares all short subscriptions by the event types that they match. A wrong "covered"
// or a wrong "no overlap" would lose events.
func TestPairs(t *testing.T) {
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
			if New(wide).Covers(New(narrow)) != subset {
				t.Errorf("%q covers %q: %t", wide, narrow, !subset)
			}
			if New(wide).Overlaps(New(narrow)) != overlap {
				t.Errorf("%q overlaps %q: %t", wide, narrow, !overlap)
			}
		}
	}
}
