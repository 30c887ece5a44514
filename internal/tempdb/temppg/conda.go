package temppg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// condaPrograms lists interchangeable conda clients, in order of preference.
var condaPrograms = []string{"micromamba", "mamba", "conda"}

// fromConda downloads conda-forge's newest package of a major version.
func (h *host) fromConda(ctx context.Context, major int) (binaries, error) {
	conda, err := h.conda()
	if err != nil {
		return binaries{}, err
	}
	version := cmp.Or(major, downloadMajor)
	unpack := func(target, scratch string) error {
		h.progress(fmt.Sprintf("downloading PostgreSQL %d from conda-forge (about 50 MB) into %s", version, target))
		cmd := exec.CommandContext(ctx, conda, "create", "--yes", "--quiet", "--prefix", target, "--override-channels", "--channel", "conda-forge", fmt.Sprint("postgresql=", version))
		cmd.Env = append(os.Environ(), "CONDA_PKGS_DIRS="+scratch, "CONDA_REGISTER_ENVS=false")
		_, err := output(cmd)
		return err
	}
	return h.fetch(ctx, source{folder: fmt.Sprint("postgresql-", version), unpack: unpack}, major)
}

func (h *host) conda() (path string, err error) {
	for _, name := range condaPrograms {
		path, err = h.lookPath(name)
		if err == nil {
			return path, nil
		}
	}
	return "", errors.New("no micromamba, mamba or conda")
}
