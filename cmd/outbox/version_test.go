package main

import (
	"runtime/debug"
	"testing"
)

func TestOtherVersions(t *testing.T) {
	t.Parallel()
	got := otherVersions(&debug.BuildInfo{
		Main: debug.Module{Path: "example.com/outbox/cmd/outbox", Version: "v0.2.0"},
		Deps: []*debug.Module{
			{Path: "example.com/outbox", Version: "v0.1.0", Sum: "h1:"},
			{Path: "example.com/outbox/metrics", Version: "v0.2.0", Sum: "h1:"},
			{Path: "example.com/outbox/sink/nats", Version: "(devel)"},
			{Path: "example.com/outbox/sink/redis", Version: "v0.1.0", Sum: "h1:"},
			{Path: "example.com/outboxer", Version: "v1.0.0", Sum: "h1:"},
		},
	}, "require (\n\texample.com/outbox v0.1.0-rc.1\n\texample.com/outbox/sink/redis v0.1.0\n)\n")
	if want := "with   example.com/outbox v0.1.0\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
