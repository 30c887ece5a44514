package temppg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// complete is the name of a file that only a finished download has.
const complete = "outbox-complete"

// source is a package manager that has PostgreSQL.
type source struct {
	// folder names the download's folder in the cache.
	folder string
	// unpack puts the programs into target/bin. It keeps its temporary files in scratch.
	unpack func(target, scratch string) error
}

// fetch downloads binaries into the cache, or into a folder for one server.
func (h *host) fetch(ctx context.Context, from source, major int) (binaries, error) {
	if h.onceFolder != "" {
		return h.fetchOnce(ctx, from, major)
	}
	if err := h.makeCacheFolder(); err != nil {
		return binaries{}, err
	}
	release, err := lockFile(filepath.Join(h.cacheFolder, "lock"))
	if err != nil {
		return binaries{}, err
	}
	defer release()
	if b := h.cached(ctx, major); b.dir != "" { // by the process that held the lock
		return b, nil
	}
	if err := ctx.Err(); err != nil { // then cached has rejected downloads that work
		return binaries{}, err
	}
	return h.download(ctx, from, h.cacheFolder, major)
}

func (h *host) fetchOnce(ctx context.Context, from source, major int) (binaries, error) {
	folder, err := os.MkdirTemp(h.onceFolder, "outbox-pg-programs-")
	if err != nil {
		return binaries{}, err
	}
	if err := h.account.own(folder); err != nil { // the watchdog removes it
		return binaries{}, errors.Join(err, os.RemoveAll(folder))
	}
	b, err := h.download(ctx, from, folder, major)
	if err != nil {
		return binaries{}, errors.Join(err, os.RemoveAll(folder))
	}
	b.download = folder
	return b, nil
}

// cached returns the newest binaries that were downloaded before and fit, if there are any.
func (h *host) cached(ctx context.Context, major int) binaries {
	if h.cacheFolder == "" {
		return binaries{}
	}
	finished, _ := filepath.Glob(filepath.Join(h.cacheFolder, "*", complete))
	dirs := make([]string, len(finished))
	for i, file := range finished {
		dirs[i] = filepath.Join(filepath.Dir(file), "bin")
	}
	best, _ := h.newest(ctx, dirs, major)
	return best
}

// download puts binaries below a folder. Conda's programs know the folder that they were installed
// in, so they cannot be moved. The server's user owns them, so that it can read them.
func (h *host) download(ctx context.Context, from source, folder string, major int) (b binaries, err error) {
	target := filepath.Join(folder, from.folder)
	scratch := filepath.Join(folder, "packages")
	// A killed download may have left them, and a complete one did not work.
	if err := errors.Join(os.RemoveAll(target), os.RemoveAll(scratch)); err != nil {
		return binaries{}, err
	}
	defer func() {
		err = errors.Join(err, os.RemoveAll(scratch))
		if err != nil {
			err = errors.Join(err, os.RemoveAll(target))
		}
	}()
	if err := from.unpack(target, scratch); err != nil {
		return binaries{}, err
	}
	if err := h.account.own(target); err != nil {
		return binaries{}, err
	}
	b, err = h.inspect(ctx, filepath.Join(target, "bin"), major)
	if err != nil {
		return binaries{}, err
	}
	return b, os.WriteFile(filepath.Join(target, complete), nil, 0o644)
}

// downloaded takes binaries from the cache, from conda-forge, or from the distribution.
func (h *host) downloaded(ctx context.Context, major int) (binaries, error) {
	if b := h.cached(ctx, major); b.dir != "" {
		return b, nil
	}
	b, condaErr := h.fromConda(ctx, major)
	if condaErr == nil {
		return b, nil
	}
	b, aptErr := h.fromApt(ctx, major)
	if aptErr == nil {
		return b, nil
	}
	return binaries{}, fmt.Errorf("conda-forge: %w; apt: %w", condaErr, aptErr)
}
