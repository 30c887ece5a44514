//go:build unix

package temppg

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// machine is a host made of temporary folders and fake programs. The programs are links into
// testdata, because running a freshly written file can fail with "text file busy" in parallel
// tests.
type machine struct {
	*host
	t    *testing.T
	bin  string // the only folder on its PATH
	root string // the root folder of fake installations
	env  map[string]string

	mu       sync.Mutex
	progress []string
}

func newMachine(t *testing.T) *machine {
	t.Helper()
	m := &machine{t: t, bin: t.TempDir(), root: t.TempDir(), env: map[string]string{}}
	m.host = &host{
		os:             "linux",
		getenv:         func(name string) string { return m.env[name] },
		lookPath:       func(name string) (string, error) { return exec.LookPath(filepath.Join(m.bin, name)) },
		installFolders: []string{filepath.Join(m.root, "usr/lib/postgresql/*/bin")},
		cacheFolder:    filepath.Join(t.TempDir(), "outbox"),
	}
	m.host.progress = func(line string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.progress = append(m.progress, line)
	}
	return m
}

func (m *machine) link(fake, path string) {
	m.t.Helper()
	target, err := filepath.Abs(filepath.Join("testdata", fake))
	if err != nil {
		m.t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		m.t.Fatal(err)
	}
	if err := os.Symlink(target, path); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) write(path, text string) {
	m.t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		m.t.Fatal(err)
	}
}

// server creates a fake installation in dir.
func (m *machine) server(dir, version string) string {
	m.t.Helper()
	m.link("postgres", filepath.Join(dir, "postgres"))
	m.link("postgres", filepath.Join(dir, "initdb"))
	m.write(filepath.Join(dir, "version"), version)
	return dir
}

// debian returns the folder in which Debian installs a major version.
func (m *machine) debian(major string) string {
	return filepath.Join(m.root, "usr/lib/postgresql", major, "bin")
}

// conda puts a fake program of this name on the PATH, which offers 15.18, 17.10 and 18.4.
func (m *machine) conda(name string) {
	m.t.Helper()
	m.link("micromamba", filepath.Join(m.bin, name))
}

// calls returns the subcommands that the fake conda client has received.
func (m *machine) calls() []string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join(m.bin, "calls"))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func (m *machine) finds(dir, version string) {
	m.t.Helper()
	b, err := m.find(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	if b.dir != dir || b.version != version {
		m.t.Errorf("found %s in %s, want %s in %s", b.version, b.dir, version, dir)
	}
}

// fails checks that the search fails with an error that contains all the given strings.
func (m *machine) fails(says ...string) {
	m.t.Helper()
	b, err := m.find(m.t.Context())
	if err == nil {
		m.t.Fatalf("found %+v, want an error", b)
	}
	for _, want := range says {
		if !strings.Contains(err.Error(), want) {
			m.t.Errorf("the error does not say %q:\n%v", want, err)
		}
	}
}

func TestAskedFolder(t *testing.T) {
	t.Parallel()

	t.Run("wins over a newer installation", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("18"), "18.1")
		m.env["OUTBOX_PG_BINDIR"] = m.server(filepath.Join(m.root, "mine"), "16.2")
		m.finds(filepath.Join(m.root, "mine"), "16.2")
	})
	t.Run("without the programs is an error, even if others are installed", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("18"), "18.1")
		m.env["OUTBOX_PG_BINDIR"] = m.bin
		m.fails("OUTBOX_PG_BINDIR", m.bin, "no initdb and postgres")
	})
	t.Run("of another version than the asked one is an error", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.env["OUTBOX_PG_BINDIR"] = m.server(m.debian("16"), "16.2")
		m.env["OUTBOX_PG_VERSION"] = "18"
		m.fails("OUTBOX_PG_BINDIR", "16.2 is not 18")
	})
}

func TestInstalled(t *testing.T) {
	t.Parallel()

	t.Run("on the PATH", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.bin, "16.9 (Fedora)")
		m.finds(m.bin, "16.9")
	})
	t.Run("on the PATH as a link to the folder that has initdb too", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		dir, err := filepath.EvalSymlinks(m.root)
		if err != nil {
			t.Fatal(err)
		}
		dir = filepath.Join(dir, "cellar")
		for _, name := range []string{"postgres", "initdb"} {
			copyProgram(t, "testdata/postgres", filepath.Join(dir, name))
		}
		m.write(filepath.Join(dir, "version"), "16.9")
		if err := os.Symlink(filepath.Join(dir, "postgres"), filepath.Join(m.bin, "postgres")); err != nil {
			t.Fatal(err)
		}
		dirs := m.installFoldersHere()
		if !slices.Contains(dirs, dir) {
			t.Errorf("folders to look at: %v, want %s among them", dirs, dir)
		}
	})
	t.Run("in the usual folders", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.finds(m.server(m.debian("15"), "15.18 (Debian 15.18-0+deb12u1)"), "15.18")
	})
	t.Run("the newest, wherever it is", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.bin, "16.1")
		m.server(m.debian("15"), "15.18")
		m.server(m.debian("17"), "17.10")
		m.server(m.debian("9"), "17.9")
		m.finds(m.debian("17"), "17.10")
	})
	t.Run("only folders with both programs count", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.link("postgres", filepath.Join(m.debian("18"), "postgres"))
		m.link("postgres", filepath.Join(m.debian("17"), "initdb"))
		m.finds(m.server(m.debian("16"), "16.1"), "16.1")
	})
	t.Run("the asked version, not the newest", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("18"), "18.1")
		m.server(m.debian("16"), "16.1")
		m.env["OUTBOX_PG_VERSION"] = "16"
		m.finds(m.debian("16"), "16.1")
	})
	t.Run("a version that is too old does not count", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("14"), "14.22")
		m.fails(m.debian("14"), "14.22 is older than 15")
	})
	t.Run("a program that does not run here does not count", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.link("broken", filepath.Join(m.debian("18"), "postgres"))
		m.link("broken", filepath.Join(m.debian("18"), "initdb"))
		m.fails(m.debian("18"), "a library is missing")
	})
	t.Run("a program that the server's user cannot reach does not count", func(t *testing.T) {
		t.Parallel()
		as := otherUser(t)
		m := newMachine(t) // only the current user can access its t.TempDir
		m.account = as
		m.server(m.debian("18"), "18.1")
		m.fails(m.debian("18"), "permission denied")
	})
}

// otherUser returns the account that a server runs as when root starts it.
func otherUser(t *testing.T) *account {
	t.Helper()
	as, err := serverAccount()
	if err != nil {
		t.Fatal(err)
	}
	if as == nil {
		t.Skip("only root runs the server as another user")
	}
	return as
}

func copyProgram(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o755); err != nil {
		t.Fatal(err)
	}
}

func TestUsualFolders(t *testing.T) {
	t.Parallel()

	for _, dir := range []string{
		"/usr/lib/postgresql/15/bin",                          // Debian
		"/usr/pgsql-16/bin",                                   // RHEL
		"/usr/libexec/postgresql17",                           // Alpine
		"/opt/homebrew/opt/postgresql@18/bin",                 // Homebrew on Apple silicon
		"/usr/local/opt/postgresql@14/bin",                    // Homebrew on Intel
		"/Applications/Postgres.app/Contents/Versions/18/bin", // Postgres.app
	} {
		known := false
		for _, pattern := range installFolders {
			matches, err := filepath.Match(pattern, dir)
			if err != nil {
				t.Fatal(err)
			}
			known = known || matches
		}
		if !known {
			t.Errorf("%s is not looked at", dir)
		}
	}
}

func TestAskedVersion(t *testing.T) {
	t.Parallel()

	for _, bad := range []string{"eighteen", "14", "-1", "18.1"} {
		m := newMachine(t)
		m.env["OUTBOX_PG_VERSION"] = bad
		m.fails("OUTBOX_PG_VERSION", bad)
	}
}

func TestNothingFound(t *testing.T) {
	t.Parallel()

	t.Run("says in one line what to install and what was tried", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.server(m.debian("14"), "14.22")
		if _, err := m.find(t.Context()); err == nil || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %v", err)
		}
		m.fails("PostgreSQL 15 or newer", "apt-get install postgresql", "dnf install postgresql-server", "micromamba", "OUTBOX_PG_BINDIR",
			"installed: no usable folder", "conda-forge: no micromamba, mamba or conda")
	})
	t.Run("on macOS names Homebrew", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.os = "darwin"
		m.env["OUTBOX_PG_VERSION"] = "17"
		m.fails("PostgreSQL 17 (brew install postgresql@17)")
	})
	t.Run("a cancelled search tries nothing more", func(t *testing.T) {
		t.Parallel()
		m := newMachine(t)
		m.conda("micromamba")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := m.find(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("error %v, want context.Canceled", err)
		}
		if calls := m.calls(); calls != nil {
			t.Errorf("calls after the end: %v", calls)
		}
	})
}

func TestNewer(t *testing.T) {
	t.Parallel()

	inOrder := []string{"", "9.6", "15.9", "15.18", "18.9", "18.17", "19beta1"}
	for i, a := range inOrder {
		for j, b := range inOrder {
			if got, want := newer(a, b), i > j; got != want {
				t.Errorf("newer(%q, %q) = %v", a, b, got)
			}
		}
	}
}
