package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var progress strings.Builder
		r := newReport(io.Discard, &progress, false)
		done := make(chan struct{})
		go r.showProgress(done)

		time.Sleep(progressInterval + time.Second)
		for _, e := range []event{
			{Action: "pass", Package: module + "/poller", Test: "TestA/subtest"},
			{Action: "pass", Package: module + "/poller", Test: "TestA"},
			{Action: "fail", Package: module + "/poller", Test: "TestB"},
			{Action: "pass", Package: module + "/sink", Test: "TestC"},
			{Action: "pass", Package: module + "/sink"},
		} {
			r.handle(e)
		}
		time.Sleep(progressInterval)
		close(done)
		synctest.Wait()

		want := "... \t15s, 0 passed, compiling\n... \t30s, 2 passed, testing ./poller\n"
		if progress.String() != want {
			t.Errorf("got\n%swant\n%s", &progress, want)
		}
	})
}
