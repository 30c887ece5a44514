package queue

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The model tests rely on Audit, so it must notice each kind of damage. In these lanes, event 100
// and the retry 200 are running, and the events 101 and 102 are queued.
func TestAuditFindsDamage(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		damage func(ls *Lanes, first *lane)
		want   string
	}{
		"a lost lane":         {func(ls *Lanes, l *lane) { delete(ls.byKey, l.key) }, "not its lane's current"},
		"a lost call":         {func(_ *Lanes, l *lane) { l.current = nil }, "not its lane's current"},
		"a wrong key":         {func(_ *Lanes, l *lane) { l.key = testKey(9) }, "is filed under"},
		"a long queue":        {func(_ *Lanes, l *lane) { l.queue = make([]*Row, 7) }, "queue in a lane of"},
		"a wrong order":       {func(_ *Lanes, l *lane) { slices.Reverse(l.queue) }, "101 queues behind 102"},
		"a duplicate":         {func(_ *Lanes, l *lane) { l.queue[1] = l.queue[0] }, "101 queues behind 101"},
		"a held queue":        {func(_ *Lanes, l *lane) { l.held = l.current }, "behind the failed event"},
		"a listed call":       {func(ls *Lanes, l *lane) { ls.fresh.push(l) }, "ready lists"},
		"a needless reload":   {func(ls *Lanes, l *lane) { ls.reloads.set(&l.reloadState, true) }, "reload request"},
		"a lost reload":       {func(ls *Lanes, _ *lane) { ls.byKey[testKey(2)].deferred.add(201, 201) }, "reload request"},
		"a stray reload":      {func(ls *Lanes, _ *lane) { ls.reloads.set(&reloadState{}, true) }, "a deleted lane"},
		"an idle lane":        {func(ls *Lanes, _ *lane) { ls.laneFor(testKey(9)) }, "an idle lane"},
		"a lost event":        {func(ls *Lanes, _ *lane) { delete(ls.inFlight, 101) }, "events in flight"},
		"queued rows":         {func(ls *Lanes, _ *lane) { ls.queued++ }, "queued events"},
		"queued bytes":        {func(ls *Lanes, _ *lane) { ls.queuedBytes++ }, "queued events"},
		"bytes in flight":     {func(ls *Lanes, _ *lane) { ls.bytes++ }, "bytes in flight"},
		"a leaked slot":       {func(ls *Lanes, _ *lane) { ls.running++ }, "running and joined"},
		"a leaked join":       {func(ls *Lanes, _ *lane) { ls.joined++ }, "running and joined"},
		"too many calls":      {func(ls *Lanes, _ *lane) { ls.limits.Concurrency = 1 }, "running and joined"},
		"too many batches":    {func(ls *Lanes, _ *lane) { ls.retrying-- }, "batches at once"},
		"a leaked retry":      {func(ls *Lanes, _ *lane) { ls.retrying++ }, "running retries"},
		"a stale reload flag": {func(_ *Lanes, l *lane) { l.needsReload = true }, "reload request"},
		"a stuck lane": {
			func(ls *Lanes, _ *lane) { ls.laneFor(testKey(9)).queue = []*Row{testRow(900, Pending)} }, "ready lists",
		},
	} {
		b := newLanesFixture(t, withBatches(1))
		b.offerAll(100, 101, 102)
		b.offer(testRow(200, Due))
		b.expectStarts(100, 200)
		tc.damage(b.Lanes, b.byKey[testKey(1)])
		if err := b.Audit([]*Row{b.taken[100], b.taken[200]}, nil); !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s: Audit = %v, want an error with %q", name, err, tc.want)
		}
	}
}
