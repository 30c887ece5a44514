//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package admin

import "os"

// lockFile does nothing, because this system has no flock: two processes must not write to one
// file.
func lockFile(*os.File) error { return nil }
