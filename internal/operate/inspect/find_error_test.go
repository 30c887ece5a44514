package inspect_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestStateErrorCountsUnlistedEvents(t *testing.T) {
	t.Parallel()
	for want, other := range map[string]map[int64]states.State{
		"event 5 does not exist":             nil,
		"event 5 does not exist; and 1 more": {6: states.Published},
		"event 5 does not exist; and 2 more": {6: states.Published, 7: states.Retrying},
	} {
		err := &inspect.StateError{State: states.Dead, Missing: []int64{1, 2, 3, 4, 5}, Other: other}
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%q does not end with %q", err, want)
		}
	}
}
