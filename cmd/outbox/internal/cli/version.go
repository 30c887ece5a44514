package cli

import (
	"cmp"
	"runtime/debug"
	"strings"
)

// ReleaseVersion is the version of a release build, or "". The main function sets it.
var ReleaseVersion string

// Version returns the release version. Other builds return the tag or commit that the go command
// recorded, or "devel".
func Version() string {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(ReleaseVersion, strings.Trim(info.Main.Version, "()"), "devel")
}
