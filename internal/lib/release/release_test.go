package release

import (
	"runtime/debug"
	"testing"
)

func TestVersion(t *testing.T) {
	t.Parallel()
	service := debug.Module{Path: modulePath + "-user", Version: "v9.0.0"}
	engine := &debug.Module{Path: modulePath, Version: "v0.3.0"}
	replaced := &debug.Module{Path: modulePath, Version: "v0.3.0", Replace: &debug.Module{Path: "../outbox", Version: "(devel)"}}
	for want, info := range map[string]*debug.BuildInfo{
		"v0.3.0": {Main: service, Deps: []*debug.Module{engine}},
		"devel":  {Main: service, Deps: []*debug.Module{replaced}},
		"v0.2.0": {Main: debug.Module{Path: modulePath + "/cmd/outbox", Version: "v0.2.0"}, Deps: []*debug.Module{engine}},
	} {
		if got := versionIn(info, true); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
