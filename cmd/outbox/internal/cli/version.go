package cli

import (
	"cmp"
	"runtime/debug"
	"strings"

	"github.com/outbox/outbox/internal/group/presence"
)

// Version returns the version of a release build. For any other build it returns the tag or commit
// that the go command recorded, or "devel".
func Version() string {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(presence.ReleaseVersion, strings.Trim(info.Main.Version, "()"), "devel")
}
