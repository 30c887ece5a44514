package deploys

import (
	"flag"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/internal/tempdb/testdb"
)

var (
	firstSeed   = flag.Uint64("seed", 1, "the seed of the first history, from which the others count up; 0 draws one")
	histories   = flag.Uint64("histories", 6, "how many random histories to play")
	maxDeploys  = flag.Int("deploys", 4, "the most deploys in a random history")
	playFor     = flag.Duration("for", 0, "begin no history after this time; 0 is no limit")
	atOnce      = flag.Int("at-once", 6, "how many histories play at once")
	shrinkFor   = flag.Duration("shrink", 3*time.Minute, "how long to shrink the first history that fails")
	waitTimeout = flag.Duration("wait", 30*time.Second, "how long to wait for something that must happen")
	ownStory    = flag.String("story", "", "a story for TestStories to play instead of its own")
	showLogs    = flag.Bool("logs", false, "print the steps, the bookings and the workers' logs")
	without     = flag.String("without", "", "the verbs to leave out of random histories, separated by commas; \"actions\" plays only deploys")
	shows       = flag.Int("shows", 3, "how many events a random history shows at each inspection; 0 checks only bookings")
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// stage is a server on which many histories play at once.
type stage struct {
	server  *testdb.Server
	playing errgroup.Group
	tally   tally
}

// tally counts what the histories have checked.
type tally struct {
	bookings  atomic.Int64
	answers   atomic.Int64 // of inspect.Show
	unknown   atomic.Int64 // among those answers
	withdrawn atomic.Int64 // deliveries
	refusals  atomic.Int64 // of releases without their declarations
	rollbacks atomic.Int64
}

// newStage starts a private server, because the shared one allows too few connections.
func newStage(t *testing.T) *stage {
	cluster := pgtest.Cluster(t, func(o *temppg.Options) {
		o.Settings = map[string]string{
			"max_connections": strconv.Itoa(40 * (*atOnce + shrinkAtOnce)),
			"shared_buffers":  "32MB",
			"autovacuum":      "off",
		}
	})
	server, err := testdb.On(cluster)
	if err != nil {
		t.Fatal(err)
	}
	s := &stage{server: server}
	s.playing.SetLimit(*atOnce)
	return s
}

// run starts a subtest as soon as there is room. Histories mostly wait, so more of them play at
// once than t.Parallel would allow.
func (s *stage) run(t *testing.T, name string, test func(*testing.T)) {
	s.playing.Go(func() error {
		t.Run(name, test)
		return nil
	})
}

func (s *stage) wait() { _ = s.playing.Wait() } // Subtests report their own errors.
