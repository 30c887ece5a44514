package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/benchserver"
)

// runner runs the benchmarks. It builds them once, and reuses the servers for all rows.
type runner struct {
	options
	folder             string          // the temporary directory for the test binaries
	trees              map[side]string // the root of each source tree
	vacuumed, noVacuum benchserver.Server
}

func newRunner(o options) (*runner, error) {
	folder, err := os.MkdirTemp("", "outbox-table-")
	return &runner{options: o, folder: folder, trees: map[side]string{working: "."}, noVacuum: benchserver.Server{NoVacuum: true}}, err
}

func (r *runner) close() error {
	return errors.Join(r.vacuumed.Close(), r.noVacuum.Close(), os.RemoveAll(r.folder))
}

// side names the source tree that a test binary is built from.
type side string

const (
	working side = "working"
	older   side = "older"
)

func (r *runner) program(s side, m module) string {
	return filepath.Join(r.folder, string(s), filepath.Base(string(m))+".test")
}

func (r *runner) build(ctx context.Context, rows []row) error {
	err := r.compile(ctx, rows, working)
	if err != nil || r.ref == "" {
		return err
	}
	if r.bench != "" {
		return r.buildRef(ctx, rows, nil)
	}
	return r.buildRef(ctx, rows, harness)
}

func (r *runner) compile(ctx context.Context, rows []row, s side) error {
	for _, m := range []module{floors, peers} {
		if !slices.ContainsFunc(rows, func(row row) bool { return row.module == m }) {
			continue
		}
		cmd := exec.CommandContext(ctx, "go", "-C", filepath.Join(r.trees[s], string(m)), "test", "-trimpath", "-vet=off", "-c", "-o", r.program(s, m))
		if m == peers {
			cmd.Env = append(os.Environ(), "GOWORK=off")
		}
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("build %s in the %s tree: %w\n%s", m, s, err, output)
		}
	}
	return nil
}

// address returns the connection URL of a server with the settings that the row's benchmark needs.
func (r *runner) address(ctx context.Context, row row) (string, error) {
	if row.module == peers || row.autovacuum {
		return r.vacuumed.Warm(ctx)
	}
	return r.noVacuum.Warm(ctx)
}

func (r *runner) roundsOf(row row) int {
	if row.once {
		return 1
	}
	return r.rounds
}

// flags returns the flags with which a test binary runs a row.
func (r *runner) flags(row row, rounds int) []string {
	if row.pattern != "" {
		return []string{"-test.bench=" + row.pattern}
	}
	if r.length > 0 && !row.once {
		row.length = min(row.length, r.length)
	}
	bench := "-test.bench=^Benchmark" + strings.ReplaceAll(row.benchmark, "/", "$/^") + "$"
	length := fmt.Sprint("-for=", row.length)
	if row.module == floors {
		return []string{bench, length, fmt.Sprint("-test.count=", rounds)}
	}
	if r.ref != "" { // only Outbox, and the floors that the page divides by
		bench += "/round/peer=(outbox|bare)"
	}
	return []string{bench, length, fmt.Sprint("-rounds=", rounds)}
}

// measure runs a row's benchmark, and returns its output.
func (r *runner) measure(ctx context.Context, row row, s side, rounds int) (string, error) {
	cmd := exec.CommandContext(ctx, r.program(s, row.module), "-test.run=^$", "-test.benchtime=1x", "-test.cpuprofile="+r.profile)
	cmd.Args = slices.Concat(cmd.Args, r.flags(row, rounds), strings.Fields(r.args))
	if row.pattern == "" { // Other benchmarks start the server that they need.
		address, err := r.address(ctx, row)
		if err != nil {
			return "", err
		}
		cmd.Env = append(os.Environ(), benchserver.Variable+"="+address)
	} else {
		cmd.Dir = filepath.Join(r.trees[s], string(row.module)) // Some build programs of their tree.
	}
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	// A benchmark that fails after its first round leaves the exit status at 0.
	if err == nil && strings.Contains(string(output), "--- FAIL") {
		err = errors.New("a round failed")
	}
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, output)
	}
	return string(output), nil
}

// describe returns the machine and the PostgreSQL version of a row's measurement.
func (r *runner) describe(ctx context.Context, row row) (string, error) {
	address, err := r.address(ctx, row)
	if err != nil {
		return "", err
	}
	config, err := pgxpool.ParseConfig(address)
	if err != nil {
		return "", err
	}
	list, err := measure.NewServer(config).Environment(ctx, "")
	facts := make(map[string]string)
	for _, f := range list {
		facts[f.Name] = f.Value
	}
	postgres, _, _ := strings.Cut(facts["PostgreSQL"], " ")
	return fmt.Sprintf("%s; PostgreSQL %s", facts["machine"], postgres), err
}
