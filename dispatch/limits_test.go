package dispatch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

func TestLimitsBelongToTheSubscriber(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	h := dispatch.HandlerFunc(succeed)
	subscribe(t, d, "slow", h, dispatch.WithRate(30, time.Minute))
	subscribe(t, d, "quick", h)
	for want, option := range map[string]dispatch.SubscribeOption{
		"a different rate or concurrency": dispatch.WithRate(1, time.Second),
		"not 0 in 1s":                     dispatch.WithRate(0, time.Second),
		"not 1 in 0s":                     dispatch.WithRate(1, 0),
		"must be positive, not 0":         dispatch.WithConcurrency(0),
	} {
		if err := d.Subscribe("Other", "slow", h, option); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if err := d.Subscribe("Other", "slow", h, dispatch.WithConcurrency(2)); err != nil {
		t.Fatal(err)
	}
	wantEqual(t, "limits", d.Limits(), []dispatch.Limits{{Concurrency: 2, Rate: 0.5}, {}})
}
