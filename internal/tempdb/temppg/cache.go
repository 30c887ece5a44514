package temppg

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// makeCacheFolder creates the cache folder, and lets the server's user enter it.
func (h *host) makeCacheFolder() error {
	if h.cacheFolder == "" {
		return errors.New("no cache folder: set HOME")
	}
	if err := os.MkdirAll(h.cacheFolder, 0o755); err != nil {
		return err
	}
	if h.account == nil {
		return nil
	}
	return os.Chmod(h.cacheFolder, 0o755) // root's umask may have shut that user out
}

// initdbCache returns the folder in which the watchdog caches the output of bin's initdb. The name
// depends on the binaries, the server's user, and the script that holds initdb's arguments. The
// cache is optional, so on failure initdbCache returns "", which disables it.
func (h *host) initdbCache(bin binaries) string {
	if err := h.makeCacheFolder(); err != nil {
		return ""
	}
	key := sha256.Sum256(fmt.Appendln(nil, bin.dir, bin.version, h.account, withLF(watchdogScript)))
	folder := filepath.Join(h.cacheFolder, fmt.Sprintf("initdb-%x", key[:8]))
	err := os.Mkdir(folder, 0o700)
	if err == nil {
		err = h.account.chownAll(folder)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return ""
	}
	return folder
}
