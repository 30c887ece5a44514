package sinks

import (
	"slices"
	"testing"
)

func TestStatuses(t *testing.T) {
	t.Parallel()
	for given, want := range map[string][]int{"410": {410}, "400, 410,422": {400, 410, 422}, "none": {}, "None": {}, `"410, 422"`: {410, 422}} {
		if got, err := parseStatuses(given); err != nil || got == nil || !slices.Equal(got, want) {
			t.Errorf("%q is %v (%v)", given, got, err)
		}
	}
}
