//go:build !(darwin || dragonfly || freebsd || linux || netbsd || openbsd)

package archivefile

import "os"

// lockFile does nothing, because this platform has no flock. The user must ensure that only one
// process writes to a file.
func lockFile(*os.File) error { return nil }

func unlockFile(*os.File) {}
