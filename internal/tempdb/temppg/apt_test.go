//go:build linux

package temppg

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := output(exec.CommandContext(t.Context(), program, args...))
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// withApt returns a machine that has the real apt, but no package lists or time zones. One apt
// source is a folder of small packages that mimic Debian's PostgreSQL. A second source is broken.
func withApt(t *testing.T, major string) *machine {
	t.Helper()
	aptGet := installed.Program(t, "apt-get")
	m := newMachine(t)
	m.cacheFolder += " with spaces"
	m.zoneFolder = t.TempDir()
	if err := os.Symlink(aptGet, filepath.Join(m.bin, "apt-get")); err != nil {
		t.Fatal(err)
	}
	put := func(path, text string) {
		mustRun(t, "install", "-D", "/dev/null", path)
		m.write(path, text)
	}
	home := "usr/lib/postgresql/" + major
	libraries := "usr/lib/any-linux-gnu"
	repository := filepath.Join(m.root, "repository")
	put(filepath.Join(repository, "Packages"), "")
	var index strings.Builder
	for _, p := range []struct {
		name, depends string
		files         map[string]string
	}{
		{"postgresql-" + major, "postgresql-common, libllvm14, libc6", map[string]string{
			home + "/bin/postgres":   "#!/bin/sh\necho 'postgres (PostgreSQL) " + major + ".1'",
			home + "/bin/initdb":     "#!/bin/sh\ncat /usr/share/zoneinfo/UTC",
			home + "/lib/llvmjit.so": "",
		}},
		{"postgresql-client-" + major, "libpq5", map[string]string{home + "/bin/psql": "#!/bin/sh\nls -m \"${LD_LIBRARY_PATH%%:*}\""}},
		{"postgresql-common", "libc6", map[string]string{libraries + "/common": ""}},
		{"libpq5", "libldap", map[string]string{libraries + "/pq": ""}},
		{"libldap", "libc6", map[string]string{libraries + "/ldap": ""}},
		{"libllvm14", "libc6", map[string]string{libraries + "/llvm": ""}},
		{"libc6", "tzdata", map[string]string{libraries + "/c": ""}},
		{"tzdata", "postgresql-common", map[string]string{"usr/share/zoneinfo/UTC": "unpacked"}},
	} {
		control := fmt.Sprintf("Package: %s\nVersion: 1\nArchitecture: all\nDepends: %s\n", p.name, p.depends)
		p.files["DEBIAN/control"] = control
		tree := t.TempDir()
		deb := filepath.Join(repository, p.name+".deb")
		for path, text := range p.files {
			put(filepath.Join(tree, path), text)
		}
		mustRun(t, "dpkg-deb", "-Znone", "--build", tree, deb)
		fmt.Fprintf(&index, "%sFilename: %s.deb\nSize: %s\nSHA256: %.64s\n\n", control, p.name, mustRun(t, "stat", "-c%s", deb), mustRun(t, "sha256sum", deb))
	}
	put(filepath.Join(repository, "Packages"), index.String())
	put(filepath.Join(m.root, "etc/apt/sources.list"), fmt.Sprintf("deb [trusted=yes] copy:%[1]s ./\ndeb [trusted=yes] copy:%[1]s-gone ./\n", repository))
	put(filepath.Join(m.root, "etc/apt/apt.conf.d/hook"), fmt.Sprintf(`APT::Update::Pre-Invoke {"mkdir %s/var";};`, m.root))
	m.env["APT_CONFIG"] = filepath.Join(m.root, "apt.conf")
	put(m.env["APT_CONFIG"], fmt.Sprintf("Dir %q;\nAcquire::Retries \"0\";\n", m.root))
	return m
}

func TestApt(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()

	t.Run("unpacks server, clients, libraries and time zones, and leaves the system alone", func(t *testing.T) {
		t.Parallel()
		m := withApt(t, "16")
		bin := filepath.Join(m.cacheFolder, "apt-postgresql", "bin")
		m.finds(bin, "16.1")
		if got := mustRun(t, filepath.Join(bin, "psql")); got != "ldap, pq" {
			t.Errorf("psql finds the libraries %q", got)
		}
		if got := mustRun(t, filepath.Join(bin, "initdb")); got != "unpacked" {
			t.Errorf("initdb finds the zone %q", got)
		}
		for _, path := range []string{bin + "/../lib/llvmjit.so", m.root + "/var", m.cacheFolder + "/packages"} {
			if exists(path) {
				t.Errorf("%s exists", path)
			}
		}
		m.finds(bin, "16.1")
		if len(m.progress) != 1 {
			t.Errorf("downloads: %q", m.progress)
		}
	})
	t.Run("steps in if conda fails, and takes the system's time zones", func(t *testing.T) {
		t.Parallel()
		m := withApt(t, "16")
		m.conda("micromamba")
		m.env["OUTBOX_PG_VERSION"] = "16"
		m.write(filepath.Join(m.zoneFolder, "UTC"), "")
		root := filepath.Join(m.cacheFolder, "apt-postgresql-16")
		m.finds(filepath.Join(root, "bin"), "16.1")
		mustRun(t, "grep", systemZones, filepath.Join(root, "programs", "initdb"))
	})
	t.Run("leaves another version to conda", func(t *testing.T) {
		t.Parallel()
		m := withApt(t, "16")
		m.env["OUTBOX_PG_VERSION"] = "18"
		m.fails("install PostgreSQL 18", "micromamba", "apt: the sources have PostgreSQL 16")
		m.conda("micromamba")
		m.finds(m.cachedBin("18"), "18.4")
	})
	t.Run("names a version that is too old, and the source that failed", func(t *testing.T) {
		t.Parallel()
		m := withApt(t, "14")
		m.fails("PostgreSQL 15 or newer", "apt: the sources have PostgreSQL 14", "repository-gone")
		m.cacheIsEmpty()
	})
	t.Run("refuses a damaged package", func(t *testing.T) {
		t.Parallel()
		m := withApt(t, "16")
		m.write(filepath.Join(m.root, "repository", "libpq5.deb"), "damaged")
		m.fails("apt: apt-get: exit status 100")
		m.cacheIsEmpty()
	})
}

// TestDistribution runs the distribution's real packages, as on a machine without time zones.
func TestDistribution(t *testing.T) {
	tier.In(t, tier.Install)
	as, err := serverAccount()
	if err != nil {
		t.Fatal(err)
	}
	h := thisHost(as, func(line string) { t.Log(line) })
	h.singleUseFolder = "/tmp"
	h.zoneFolder = t.TempDir()
	b, err := h.fromApt(t.Context(), 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(b.download) })
	t.Setenv("OUTBOX_PG_BINDIR", b.dir)
	t.Setenv("OUTBOX_PG_VERSION", "")
	s := start(t, Options{Settings: map[string]string{"timezone": "Asia/Seoul", "jit_above_cost": "0"}})
	url := s.URL("postgres")

	psql := func(query string) string { return mustRun(t, filepath.Join(b.dir, "psql"), "-XAtc", query, url) }
	if got := psql("SELECT to_timestamp(0), to_timestamp(0) AT TIME ZONE 'Europe/Berlin'"); got != "1970-01-01 09:00:00+09|1970-01-01 01:00:00" {
		t.Errorf("the epoch is %s", got)
	}
	psql("DO 'BEGIN CREATE TABLE orders (); END'")
	bin := psql("SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	if dump := mustRun(t, filepath.Join(bin, "pg_dump"), url); !strings.Contains(dump, "CREATE TABLE public.orders") {
		t.Errorf("the dump lacks the table:\n%s", dump)
	}
	mustRun(t, filepath.Join(bin, "pg_basebackup"), "--no-sync", "--checkpoint=fast", "--dbname", url, "--pgdata", t.TempDir())
}
