// Package tier lets a test say which run it belongs to. A test belongs to [Default], unless its
// first statement is a call of [In]:
//
//	func TestOutagesRedisCluster(t *testing.T) {
//		tier.In(t, tier.Outages)
//
// The program testreport finds these calls, and runs the tests of a tier. Plain `go test` runs the
// default tests, and any test that -run selects.
package tier

import (
	"cmp"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"
)

// Tier is a set of tests that run together. Its value is the name of its constant in lower case.
type Tier string

const (
	// Default runs for every change, in .ci/run.
	Default Tier = "default"
	// Slow has the ordinary tests that would make .ci/run too long. `make test/all` runs them, and
	// so does the part of .ci/full that has their package.
	Slow Tier = "slow"
)

// Each of these tiers is run by the part of .ci/full with the same name, which supplies other
// servers or larger sizes.
const (
	Brokers    Tier = "brokers"
	Chaos      Tier = "chaos"
	Debezium   Tier = "debezium"
	Failover   Tier = "failover"
	Frameworks Tier = "frameworks"
	Gateways   Tier = "gateways"
	Histories  Tier = "histories"
	Install    Tier = "install"
	Kafka      Tier = "kafka"
	Manifests  Tier = "manifests"
	Migrators  Tier = "migrators"
	Outages    Tier = "outages"
	Peers      Tier = "peers"
	Pooler     Tier = "pooler"
	Race       Tier = "race"
	Stress     Tier = "stress"
	Upgrade    Tier = "upgrade"
	Versions   Tier = "versions"
)

// Variable names the environment variable in which testreport lists the running tiers, separated by
// commas.
const Variable = "OUTBOX_TEST_TIERS"

// ElsewherePrefix begins the message of [Elsewhere].
const ElsewherePrefix = "it runs elsewhere: "

// In declares all tiers of a test, and skips the test unless one of them is running. It must be the
// first statement of a top-level test.
func In(t testing.TB, tiers ...Tier) {
	t.Helper()
	running := os.Getenv(Variable)
	if running == "" && flag.Lookup("test.run").Value.String() != "" {
		return
	}
	running = cmp.Or(running, string(Default))
	for name := range strings.SplitSeq(running, ",") {
		if slices.Contains(tiers, Tier(name)) {
			return
		}
	}
	Elsewhere(t, "in .ci/full, or if -run selects it")
}

// Elsewhere skips a test that another run covers. A report does not count that as a skip.
func Elsewhere(t testing.TB, where string) {
	t.Helper()
	t.Skip(ElsewherePrefix + where)
}
