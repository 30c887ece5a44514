package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/benchserver"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

// headlineLength is the duration of each load: about 150 events at the lowest rate.
const headlineLength = 3 * time.Second

// headline is a row of BenchmarkHeadline in bench/peers, with the units to report.
type headline struct {
	name  string
	units []string
}

var headlines = []headline{
	{"typed-50", []string{"deliver-p50-us", "p50-us"}},
	{"typed-1000", []string{"deliver-p50-us", "p50-us"}},
	{"typed-backlog", []string{"events/s"}},
	{"tx", []string{"events/s"}},
	{"tx-batch", []string{"events/s"}},
	{"tx-far", []string{"events/s"}},
	{"tx-far-batch", []string{"events/s"}},
	{"fleet", []string{"overload-events/s", "idle-connections"}},
	{"guest-queries", []string{"p50-us", "peak-MiB"}},
}

// BenchmarkHeadline measures Outbox's column of the README's table. That table is measured by
// bench/peers, which is another module, so this benchmark builds it and runs it as a program.
func BenchmarkHeadline(b *testing.B) {
	program := filepath.Join(b.TempDir(), "peers.test")
	build := exec.CommandContext(b.Context(), "go", "-C", fromRoot(b, "bench/peers"), "test", "-vet=off", "-c", "-o", program)
	build.Env = append(os.Environ(), "GOWORK=off")
	mustRun(b, build)
	address, err := vacuumed.Warm(b.Context())
	must(b, err)
	for _, h := range headlines {
		b.Run(h.name, func(b *testing.B) {
			reportMedians(b, func() (measure.Result, error) { return h.run(b.Context(), program, address) })
		})
	}
}

// run measures one round with the test binary of bench/peers, on the server at address.
func (h headline) run(ctx context.Context, program, address string) (r measure.Result, err error) {
	cmd := exec.CommandContext(ctx, program, "-test.run=^$", "-test.benchtime=1x",
		"-test.bench=^BenchmarkHeadline$/^"+h.name+"$/round", fmt.Sprint("-for=", headlineLength))
	cmd.Env = append(os.Environ(), benchserver.Variable+"="+address)
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("%w\n%s", err, output)
	}
	var ours, floor map[string]float64
	for line := range strings.Lines(string(output)) {
		name, figures := stats.ParseLine(line)
		switch {
		case strings.Contains(name, "/peer=outbox/"):
			ours = figures
		case strings.Contains(name, "/peer=floor/"):
			floor = figures
		}
	}
	for _, unit := range h.units {
		value, measured := ours[unit]
		if !measured {
			return r, fmt.Errorf("no figure for %s in\n%s", unit, output)
		}
		r.Figures = append(r.Figures, measure.Compare(unit, value, floor[unit]))
	}
	return r, nil
}

// skipIfShort leaves a benchmark out of a run with -short, which has only BenchmarkHeadline.
func skipIfShort(b *testing.B) {
	b.Helper()
	if testing.Short() {
		b.Skip("-short runs only Headline")
	}
}
