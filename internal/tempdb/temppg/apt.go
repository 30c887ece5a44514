package temppg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// fromApt downloads the packages of Debian or Ubuntu and unpacks them. It installs nothing, and
// needs no privileges.
func (h *host) fromApt(ctx context.Context, major int) (binaries, error) {
	if _, err := h.lookPath("apt-get"); err != nil {
		return binaries{}, errors.New("no apt-get")
	}
	folder := "apt-postgresql"
	if major != 0 {
		folder += fmt.Sprint("-", major)
	}
	unpack := func(target, scratch string) error {
		h.progress("downloading this system's PostgreSQL packages (about 50 MB) into " + target + "; nothing is installed")
		a, err := newApt(scratch, h.getenv("APT_CONFIG"))
		if err != nil {
			return err
		}
		version, err := a.offered(ctx, major)
		if err != nil {
			return err
		}
		packages := []string{fmt.Sprint("postgresql-", version), fmt.Sprint("postgresql-client-", version)}
		libraries, err := a.libraries(ctx, packages)
		if err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(h.zoneFolder, "UTC")); err != nil {
			packages = append(packages, "tzdata")
		}
		if err := a.extract(ctx, append(packages, libraries...), target); err != nil {
			return err
		}
		return relocate(target, version)
	}
	return h.fetch(ctx, source{folder: folder, unpack: unpack}, major)
}

// apt runs apt with the system's sources, keys and proxies, but with package lists of its own. The
// system's lists may be empty or old, and only root can update them.
type apt struct {
	folder string
	config string // the user's APT_CONFIG
}

// aptSettings confines apt's writes to one folder, and disables the system's hooks. The empty
// status file makes apt treat every library as missing, so the download does not depend on
// installed libraries.
const aptSettings = `Dir::State::lists "%[1]s/lists";
Dir::State::extended_states "%[1]s/extended_states";
Dir::State::status "/dev/null";
Dir::Cache "%[1]s";
Dir::Cache::archives "archives";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::srcpkgcache "";
Dir::Log "%[1]s";
Acquire::Languages "none";
Acquire::GzipIndexes "false";
#clear APT::Update;
#clear APT::Install;
#clear AptCli::Hooks;
`

func newApt(folder, config string) (apt, error) {
	return apt{folder: folder, config: config}, errors.Join(
		os.MkdirAll(filepath.Join(folder, "lists", "partial"), 0o755),
		os.MkdirAll(filepath.Join(folder, "archives", "partial"), 0o755),
		os.WriteFile(filepath.Join(folder, "apt.conf"), fmt.Appendf(nil, aptSettings, folder), 0o644),
	)
}

func (a apt) run(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, append([]string{"--quiet", "--config-file", "apt.conf"}, args...)...)
	cmd.Dir = a.folder
	cmd.Env = append(os.Environ(), "LC_ALL=C", "APT_CONFIG="+a.config)
	return output(cmd)
}

// offered updates the package lists and returns major if that version is available. If major is 0,
// it returns the newest available version.
func (a apt) offered(ctx context.Context, major int) (int, error) {
	// A source that fails matters only if no other has PostgreSQL.
	_, updateErr := a.run(ctx, "apt-get", "update", "--option", "APT::Update::Error-Mode=any")
	names, err := a.run(ctx, "apt-cache", "pkgnames", "postgresql-")
	if err != nil {
		return 0, err
	}
	newest := 0
	for name := range strings.FieldsSeq(names) {
		if version, err := strconv.Atoi(strings.TrimPrefix(name, "postgresql-")); err == nil {
			if version == major {
				return major, nil
			}
			newest = max(newest, version)
		}
	}
	switch {
	case major == 0 && newest >= oldestMajor:
		return newest, nil
	case newest == 0:
		return 0, errors.Join(errors.New("the sources have no PostgreSQL"), updateErr)
	}
	return 0, errors.Join(fmt.Errorf("the sources have PostgreSQL %d", newest), updateErr)
}

var (
	dependency   = regexp.MustCompile(`(?m)^ +\|?Depends: (\S+)`) // in apt-cache depends
	installation = regexp.MustCompile(`(?m)^Inst (\S+)`)          // in apt-get --simulate
	library      = regexp.MustCompile(`^z?lib`)
	// The C library is excluded because it must match the system's loader. LLVM is only used for
	// JIT compilation, and would double the download.
	unwanted = regexp.MustCompile(`^(libc6|libllvm)`)
)

// libraries returns the shared library packages that packages depend on, directly or indirectly.
func (a apt) libraries(ctx context.Context, packages []string) ([]string, error) {
	direct, err := a.run(ctx, "apt-cache", append([]string{"depends"}, packages...)...)
	if err != nil {
		return nil, err
	}
	all, err := a.run(ctx, "apt-get", append([]string{"install", "--simulate", "--no-install-recommends"}, librariesIn(direct, dependency)...)...)
	return librariesIn(all, installation), err
}

func librariesIn(text string, line *regexp.Regexp) (names []string) {
	for _, match := range line.FindAllStringSubmatch(text, -1) {
		if name := match[1]; library.MatchString(name) && !unwanted.MatchString(name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// extract downloads packages and unpacks them into target. Apt verifies the downloads. Installation
// scripts do not run.
func (a apt) extract(ctx context.Context, packages []string, target string) error {
	if _, err := a.run(ctx, "apt-get", append([]string{"download"}, packages...)...); err != nil {
		return err
	}
	files, err := os.ReadDir(a.folder)
	if err != nil {
		return err
	}
	for _, file := range files {
		if filepath.Ext(file.Name()) != ".deb" {
			continue
		}
		if _, err := output(exec.CommandContext(ctx, "dpkg-deb", "--extract", filepath.Join(a.folder, file.Name()), target)); err != nil {
			return err
		}
	}
	return nil
}
