package temppg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// oldestMajor is the oldest version that this project supports and tests.
	oldestMajor = 15
	// downloadMajor is the version that conda downloads if none was asked for.
	downloadMajor = 18
)

// installFolders holds glob patterns for the usual installations: Debian, RHEL, Alpine, both
// Homebrew prefixes, and Postgres.app.
var installFolders = []string{
	"/usr/lib/postgresql/*/bin",
	"/usr/pgsql-*/bin",
	"/usr/libexec/postgresql*",
	"/opt/homebrew/opt/postgresql*/bin",
	"/usr/local/opt/postgresql*/bin",
	"/Applications/Postgres.app/Contents/Versions/*/bin",
}

// binaries is a folder with the programs postgres and initdb.
type binaries struct {
	dir     string
	version string // "15.18"
	// download is the folder of a single-use download, which the watchdog removes. It is empty for
	// installed or cached binaries.
	download string
	// initdbCache is the folder that keeps the output of this initdb, or "" to run it each time.
	initdbCache string
}

// host finds or downloads PostgreSQL binaries. Its fields describe the machine, so that tests can
// substitute a fake.
type host struct {
	os       string
	account  *account // the user that the server will run as
	getenv   func(string) string
	lookPath func(string) (string, error)
	progress func(string)

	installFolders  []string
	zoneFolder      string // the system's time zones
	cacheFolder     string // the download cache, or "" if there is none
	singleUseFolder string // the parent of single-use downloads, or "" to use the cache
	major           int    // see [Options]
}

func thisHost(as *account, progress func(string)) *host {
	h := &host{
		os: runtime.GOOS, account: as,
		getenv: os.Getenv, lookPath: exec.LookPath, progress: progress,
		installFolders: installFolders, zoneFolder: systemZones,
	}
	if dir, err := os.UserCacheDir(); err == nil {
		h.cacheFolder = filepath.Join(dir, "outbox")
	}
	if os.Geteuid() == 0 { // the server's user cannot access root's cache
		h.cacheFolder = "/var/cache/outbox"
	}
	return h
}

// find returns the binaries to use. See [Start] for the order of the search.
func (h *host) find(ctx context.Context) (binaries, error) {
	major, err := h.askedMajor()
	if err != nil {
		return binaries{}, err
	}
	if dir := h.getenv("OUTBOX_PG_BINDIR"); dir != "" {
		b, err := h.inspect(ctx, dir, major)
		if err != nil {
			return binaries{}, fmt.Errorf("OUTBOX_PG_BINDIR: %w", err)
		}
		return b, nil
	}
	b, err := h.installed(ctx, major)
	if err == nil {
		return b, nil
	}
	b, downloadErr := h.downloaded(ctx, major)
	switch {
	case downloadErr == nil:
		return b, nil
	case ctx.Err() != nil:
		return binaries{}, fmt.Errorf("find server programs: %w", ctx.Err())
	}
	reasons := strings.ReplaceAll(errors.Join(err, downloadErr).Error(), "\n", "; ")
	return binaries{}, fmt.Errorf("no PostgreSQL server programs: install %s or micromamba (it gets PostgreSQL from conda-forge), or set OUTBOX_PG_BINDIR to the folder with initdb and postgres (%s)",
		h.advice(major), reasons)
}

func (h *host) askedMajor() (int, error) {
	asked := h.getenv("OUTBOX_PG_VERSION")
	if asked == "" || h.major != 0 {
		return h.major, nil
	}
	major, err := strconv.Atoi(asked)
	if err != nil || major < oldestMajor {
		return 0, fmt.Errorf("OUTBOX_PG_VERSION: %q is not a major version of PostgreSQL from %d on", asked, oldestMajor)
	}
	return major, nil
}

// advice returns installation instructions for an error message.
func (h *host) advice(major int) string {
	version := fmt.Sprintf("PostgreSQL %d or newer", oldestMajor)
	if major != 0 {
		version = fmt.Sprintf("PostgreSQL %d", major)
	} else {
		major = downloadMajor
	}
	switch h.os {
	case "darwin":
		return fmt.Sprintf("%s (brew install postgresql@%d)", version, major)
	default:
		return fmt.Sprintf("%s (Debian, Ubuntu: apt-get install postgresql; Fedora, RHEL: dnf install postgresql-server)", version)
	}
}

// installed searches the PATH and the usual installation folders for binaries.
func (h *host) installed(ctx context.Context, major int) (binaries, error) {
	best, rejected := h.newest(ctx, h.installFoldersHere(), major)
	if best.dir == "" {
		return binaries{}, errors.Join(errors.New("installed: no usable folder with initdb and postgres"), rejected)
	}
	return best, nil
}

// newest returns the newest binaries in dirs that match major, and the reasons why any candidates
// were rejected.
func (h *host) newest(ctx context.Context, dirs []string, major int) (best binaries, rejected error) {
	for _, dir := range dirs {
		if !hasServer(dir) {
			continue
		}
		if b, err := h.inspect(ctx, dir, major); err != nil {
			rejected = errors.Join(rejected, err)
		} else if newer(b.version, best.version) {
			best = b
		}
	}
	return best, rejected
}

// installFoldersHere lists the folders that may hold binaries.
func (h *host) installFoldersHere() []string {
	var dirs []string
	if postgres, err := h.lookPath("postgres"); err == nil {
		dirs = append(dirs, filepath.Dir(postgres))
		if target, err := filepath.EvalSymlinks(postgres); err == nil {
			dirs = append(dirs, filepath.Dir(target))
		}
	}
	for _, pattern := range h.installFolders {
		if found, err := filepath.Glob(pattern); err == nil {
			dirs = append(dirs, found...)
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// hasServer reports whether dir contains both initdb and postgres. Finding pg_config would not be
// enough, because client packages include it. Some distributions also install initdb elsewhere.
func hasServer(dir string) bool {
	for _, name := range []string{"initdb", "postgres"} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
			return false
		}
	}
	return true
}

var versionPattern = regexp.MustCompile(`^postgres \(PostgreSQL\) ((\d+)\S*)`)

// inspect runs dir's postgres as the server's user, and checks that its version matches major. If
// major is 0, any supported version matches.
func (h *host) inspect(ctx context.Context, dir string, major int) (binaries, error) {
	if !hasServer(dir) {
		return binaries{}, fmt.Errorf("%s: no initdb and postgres in it", dir)
	}
	cmd := exec.CommandContext(ctx, filepath.Join(dir, "postgres"), "--version")
	cmd.SysProcAttr = asAccount(h.account)
	cmd.WaitDelay = time.Minute // A busy machine can take more than a second to read the output.
	out, err := output(cmd)
	if err != nil {
		return binaries{}, fmt.Errorf("%s: %w", dir, err)
	}
	m := versionPattern.FindStringSubmatch(out)
	if m == nil {
		return binaries{}, fmt.Errorf("%s: postgres --version says %q", dir, out)
	}
	found, err := strconv.Atoi(m[2])
	if err != nil {
		return binaries{}, fmt.Errorf("%s: postgres --version says %q", dir, out)
	}
	switch {
	case major == 0 && found < oldestMajor:
		return binaries{}, fmt.Errorf("%s: PostgreSQL %s is older than %d", dir, m[1], oldestMajor)
	case major != 0 && found != major:
		return binaries{}, fmt.Errorf("%s: PostgreSQL %s is not %d", dir, m[1], major)
	}
	return binaries{dir: dir, version: m[1]}, nil
}

var number = regexp.MustCompile(`\d+`)

// newer reports whether version a is newer than b. It compares versions such as 15.18 and 19beta1
// number by number. Every version is newer than "".
func newer(a, b string) bool {
	numbers := func(version string) (ns []int) {
		for _, s := range number.FindAllString(version, -1) {
			n, _ := strconv.Atoi(s) // digits only
			ns = append(ns, n)
		}
		return ns
	}
	return slices.Compare(numbers(a), numbers(b)) > 0
}

// outputTail is how many bytes of a failed program's stderr an error quotes.
const outputTail = 400

// output runs a program and returns what it printed on standard output.
func output(cmd *exec.Cmd) (string, error) {
	var out, problems strings.Builder
	cmd.Stdout = &out
	cmd.Stderr = &problems
	cmd.Dir = cmp.Or(cmd.Dir, "/")
	cmd.WaitDelay = cmp.Or(cmd.WaitDelay, time.Second)
	if err := cmd.Run(); err != nil {
		text := strings.TrimSpace(problems.String())
		return "", fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, text[max(0, len(text)-outputTail):])
	}
	return strings.TrimSpace(out.String()), nil
}
