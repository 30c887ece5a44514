package periods

import (
	"slices"
	"testing"
)

func TestPatterns(t *testing.T) {
	got := Patterns([]string{`Mail_*`, `100%\`})
	if want := []string{`Mail\_%`, `100\%\\`}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
