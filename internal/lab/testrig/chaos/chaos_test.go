//go:build unix

package chaos

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

var (
	seeds   = flag.String("seeds", "", "the seeds of TestChaos, such as 1-20 or 3,7, or new for 20 random ones; by default it makes one short run")
	unnamed = flag.Bool("unnamed", false, "run the unnamed group alone")
)

func TestMain(m *testing.M) {
	if job := os.Getenv(jobVariable); job != "" {
		if err := work(job); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	pgtest.Main(m)
}

func TestChaos(t *testing.T) {
	tier.In(t, tier.Slow, tier.Chaos)
	t.Parallel()
	if *seeds == "" {
		play(t, newSchedule(1, false, *unnamed))
		return
	}
	list := *seeds
	if list == "new" {
		list = drawSeeds()
	}
	t.Logf("to repeat this run: make chaos SEEDS=%s", list)
	for part := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
		from, to, _ := strings.Cut(part, "-")
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(cmp.Or(to, from), 10, 32)
		if err1 != nil || err2 != nil || last < first {
			t.Fatalf("-seeds: %q is no number, and no range such as 1-20", part)
		}
		for seed := first; seed <= last; seed++ {
			t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
				t.Parallel()
				play(t, newSchedule(seed, true, *unnamed))
			})
		}
	}
}

// drawSeeds returns a random range of 20 seeds. They are consecutive, because some disturbances
// rotate with the seed.
func drawSeeds() string {
	first := 1 + rand.IntN(1_000_000_000)
	return fmt.Sprintf("%d-%d", first, first+19)
}

func TestScheduleFollowsFromSeed(t *testing.T) {
	first := newSchedule(7, true, false).String()
	if again := newSchedule(7, true, false).String(); again != first {
		t.Errorf("one seed, two schedules:\n%s\n%s", first, again)
	}
	if newSchedule(13, true, false).String() == first {
		t.Error("two seeds, one schedule")
	}
}
