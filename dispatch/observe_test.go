package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

func TestObserversLearnOfEachCall(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		err           error
		result        dispatch.Result
		text          string
		free, history bool
	}{
		{name: "a success is only a call", result: dispatch.ResultDelivered},
		{"a counted failure enters the history", errBoom, dispatch.ResultFailed, "boom", false, true},
		{"a dead letter enters the history", dispatch.Permanent(errBoom), dispatch.ResultPermanent, "boom", false, true},
		{"a failure that never counts is only a call", dispatch.Blocked(errBoom), dispatch.ResultFailed, "boom", true, false},
	} {
		inFakeTime(t, tc.name, func(t *testing.T) {
			d, seen := newObserved(t, dispatch.Config{})
			subscribe(t, d, "mail", ignoreContextFor(time.Second, tc.err))
			e := newEvent()
			d.Dispatch(t.Context(), 0, e)
			wantEqual(t, "calls", seen.calls, []dispatch.Call{
				{Event: e, Subscriber: "mail", Result: tc.result, Took: time.Second, Error: tc.text, Free: tc.free},
			})
			var want []dispatch.Failure
			if tc.history {
				want = []dispatch.Failure{{Event: e, Subscriber: "mail", Took: time.Second, Error: tc.text}}
			}
			wantEqual(t, "failures", seen.failures, want)
		})
	}
}

func TestFailureHasTheStackOfAPanic(t *testing.T) {
	t.Parallel()
	d, seen := newObserved(t, dispatch.Config{})
	subscribe(t, d, "mail", panicsDeepInside)
	d.Dispatch(t.Context(), 0, newEvent())
	wantContains(t, "failures", fmt.Sprint(seen.failures), "panicsDeepInside")
}

func TestReportLogsOnlyCalls(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		stored dispatch.Outcome
		lines  int
	}{
		"a dead letter":                 {dispatch.Outcome{Kind: dispatch.Dead}, 1},
		"an interrupted call":           {dispatch.Outcome{Kind: dispatch.Untouched, Ended: time.Now()}, 1},
		"a call that has never started": {dispatch.Outcome{Kind: dispatch.Untouched}, 0},
		"a skipped event":               {dispatch.Outcome{Kind: dispatch.Dead, Passed: true, Ended: time.Now()}, 0},
	} {
		d, seen := newObserved(t, dispatch.Config{})
		subscribe(t, d, "mail", succeed)
		d.Report(0, newEvent(), tc.stored)
		wantEqual(t, "log lines for "+name, strings.Count(seen.String(), "\n"), tc.lines)
	}
}

func TestEachOutageGetsTenWarnings(t *testing.T) {
	t.Parallel()
	for name, between := range map[string]error{"a success": nil, "an event's own failure": dispatch.Undeliverable(errBoom)} {
		d, seen := newObserved(t, dispatch.Config{})
		receiver := new(refusing)
		must(t, d.Subscribe(eventType, "hook", receiver))
		for i := range 13 {
			receiver.answer = dispatch.Unavailable(fmt.Errorf("failure %d", i))
			if i == 11 {
				receiver.answer = between
			}
			d.Dispatch(t.Context(), 0, newEvent())
		}
		want := strings.Repeat("warn ", 10) + "debug warn"
		wantEqual(t, "lines for 11 failures, and for one more after "+name, seen.levels(t, "event_failed"), want)
	}
}
