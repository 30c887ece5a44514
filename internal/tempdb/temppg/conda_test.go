//go:build unix

package temppg

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// cachedBin returns the bin folder of a cached download.
func (m *machine) cachedBin(major string) string {
	return filepath.Join(m.cacheFolder, "postgresql-"+major, "bin")
}

func TestConda(t *testing.T) {
	t.Parallel()

	for _, name := range condaPrograms {
		t.Run(name+" installs version 18 where there is none", func(t *testing.T) {
			t.Parallel()
			m := newMachine(t)
			m.conda(name)
			m.finds(m.cachedBin("18"), "18.4")
			if len(m.progress) != 1 || !strings.Contains(m.progress[0], "downloading PostgreSQL 18") {
				t.Errorf("progress %q", m.progress)
			}
		})
	}
	t.Run("is asked for the version that OUTBOX_PG_VERSION says, if another one is installed", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("18"), "18.1")
		m.conda("micromamba")
		m.env["OUTBOX_PG_VERSION"] = "15"
		m.finds(m.cachedBin("15"), "15.18")
	})
	t.Run("is not asked if a version that fits is installed", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.finds(m.server(m.debian("15"), "15.18"), "15.18")
		if calls := m.calls(); calls != nil {
			t.Errorf("it was called: %v", calls)
		}
	})
	t.Run("is not needed for what was downloaded before", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.finds(m.cachedBin("18"), "18.4")
		if err := os.Remove(filepath.Join(m.bin, "micromamba")); err != nil {
			t.Fatal(err)
		}
		m.finds(m.cachedBin("18"), "18.4")
	})
	t.Run("has no such version", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.env["OUTBOX_PG_VERSION"] = "16"
		m.fails("conda-forge: micromamba: exit status 1: postgresql=16 does not exist")
		m.cacheIsEmpty()
	})
}

func TestDownload(t *testing.T) {
	t.Parallel()

	t.Run("is readable by the server's user", func(t *testing.T) {
		t.Parallel()
		as := otherUser(t)
		m := newMachine(t)
		m.account = as
		m.conda("micromamba")
		var err error
		// Only the current user can access t.TempDir.
		m.cacheFolder, err = os.MkdirTemp("/tmp", "temppg-test-")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(m.cacheFolder)
		if err := os.Chmod(m.cacheFolder, 0o755); err != nil {
			t.Fatal(err)
		}
		// The search runs postgres as the server's user.
		m.finds(m.cachedBin("18"), "18.4")
	})
	t.Run("leaves nothing behind if it fails", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.write(filepath.Join(m.bin, "fail"), "")
		m.fails("micromamba: exit status 1: the disk is full")
		m.cacheIsEmpty()
	})
	t.Run("replaces one that does not work", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.link("broken", filepath.Join(m.cachedBin("18"), "postgres"))
		m.link("broken", filepath.Join(m.cachedBin("18"), "initdb"))
		m.write(filepath.Join(m.cacheFolder, "postgresql-18", completeMarker), "")
		m.finds(m.cachedBin("18"), "18.4")
	})
	t.Run("that was killed is not used", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.server(m.cachedBin("18"), "18.3")
		m.finds(m.cachedBin("18"), "18.4")
	})
	t.Run("never goes into the current folder", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.cacheFolder = ""
		m.fails("no cache folder: set HOME")
	})
	t.Run("for one server goes into a folder of its own", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.singleUseFolder = t.TempDir()
		b, err := m.find(t.Context())
		if err != nil || b.version != "18.4" || filepath.Dir(b.download) != m.singleUseFolder || !strings.HasPrefix(b.dir, b.download) {
			t.Errorf("found %+v, %v", b, err)
		}
		m.cacheIsEmpty()
	})
	t.Run("for one server leaves nothing behind if it fails", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.singleUseFolder = t.TempDir()
		m.write(filepath.Join(m.bin, "fail"), "")
		m.fails("the disk is full")
		if left, err := os.ReadDir(m.singleUseFolder); err != nil || len(left) != 0 {
			t.Errorf("left: %v, %v", left, err)
		}
	})
	t.Run("for one server is not needed for what the cache has", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		m.finds(m.cachedBin("18"), "18.4")
		m.singleUseFolder = t.TempDir()
		if b, err := m.find(t.Context()); err != nil || b.dir != m.cachedBin("18") || b.download != "" {
			t.Errorf("found %+v, %v", b, err)
		}
	})
	t.Run("is made once by many processes at a time", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		var all sync.WaitGroup
		for range 8 {
			all.Go(func() {
				if b, err := m.find(t.Context()); err != nil || b.version != "18.4" {
					t.Errorf("found %+v, %v", b, err)
				}
			})
		}
		all.Wait()
		if calls := m.calls(); !slices.Equal(calls, []string{"create"}) {
			t.Errorf("micromamba was called for %v", calls)
		}
	})
}

// cacheIsEmpty checks that the cache contains nothing but its lock file.
func (m *machine) cacheIsEmpty() {
	m.t.Helper()
	entries, err := os.ReadDir(m.cacheFolder)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		m.t.Fatal(err)
	}
	for _, e := range entries {
		if e.Name() != "lock" {
			m.t.Errorf("%s is left in the cache", e.Name())
		}
	}
}
