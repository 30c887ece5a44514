package problem

import (
	"fmt"
	"strings"
	"testing"
)

// A terminal cuts a long text in the middle, which would join the descriptions of two workers.
func TestWorkerWithManySubscribersIsDescribedByADifference(t *testing.T) {
	t.Parallel()
	var shared []string
	for i := range 40 {
		shared = append(shared, fmt.Sprint("warehouse-reservation-projection-", i))
	}
	owner := Worker{Subscribers: shared}
	standby := Worker{Subscribers: append(shared, "refunds")}
	for got, want := range map[string]string{
		owner.describe(standby): " with 40 subscribers",
		standby.describe(owner): " with 41 subscribers including refunds",
	} {
		if !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end with %q", got, want)
		}
	}
}
