// Package release identifies the release of Outbox that the running program contains.
package release

import (
	"cmp"
	"runtime/debug"
	"strings"
)

const modulePath = "github.com/outbox/outbox"

// stamp is set by the linker for the archives and the image, whose build information has no
// version.
var stamp string

// Version is the version of Outbox that the go command has recorded, or "devel".
var Version = cmp.Or(stamp, versionIn(debug.ReadBuildInfo()))

// versionIn returns the main module's version for the CLI, and the dependency's for a service.
func versionIn(info *debug.BuildInfo, ok bool) string {
	if !ok {
		return "devel"
	}
	module := &debug.Module{}
	for _, dependency := range info.Deps {
		if dependency.Path == modulePath {
			module = cmp.Or(dependency.Replace, dependency)
		}
	}
	if strings.HasPrefix(info.Main.Path+"/", modulePath+"/") {
		module = &info.Main
	}
	return cmp.Or(strings.Trim(module.Version, "()"), "devel")
}
