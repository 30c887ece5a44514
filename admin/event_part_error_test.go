package admin_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
)

func TestStateErrorCountsUnlistedEvents(t *testing.T) {
	t.Parallel()
	for want, other := range map[string]map[int64]admin.State{
		"event 5 does not exist":             nil,
		"event 5 does not exist; and 1 more": {6: admin.Published},
		"event 5 does not exist; and 2 more": {6: admin.Published, 7: admin.Retrying},
	} {
		err := &admin.StateError{State: admin.Dead, Missing: []int64{1, 2, 3, 4, 5}, Other: other}
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%q does not end with %q", err, want)
		}
	}
}
