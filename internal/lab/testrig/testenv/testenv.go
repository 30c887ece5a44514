// Package testenv makes the tests of this repository independent of the shell's variables and of
// the number of cores.
package testenv

import (
	"cmp"
	"flag"
	"os"
	"regexp"
	"strings"
)

// isolatedVariable tells a child process that a test has chosen its variables.
const isolatedVariable = "OUTBOX_TEST_ISOLATED"

var (
	// ofServices matches the variables of the drivers, the program and the examples.
	ofServices = regexp.MustCompile(`^(PG|SSLPG|OUTBOX_|OTEL_|(DATABASE_URL|DIRECT_URL|REQUEST_METHOD)$)`)
	// ofTests matches the exceptions, which configure the tests.
	ofTests = regexp.MustCompile(`^(PGTEST_|OUTBOX_(TEST|PG|BENCH)_|OUTBOX_UPDATE$)`)
	// password matches the variables that OUTBOX_TEST_DATABASE_URL may rely on.
	password = regexp.MustCompile(`^PGPASS(WORD|FILE)$`)
)

// Isolate removes the variables that configure a service, and lets four tests run at once unless
// -parallel is given. It waits while four other packages of the same `go test` run. Call it from
// TestMain, as pgtest.Main does.
func Isolate() {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		must(flag.Set("test.parallel", "4"))
	}
	if os.Getenv(isolatedVariable) != "" {
		return
	}
	waitForTurn()
	removeVariables()
	must(os.Setenv(isolatedVariable, "1"))
}

func removeVariables() {
	ownServer := os.Getenv("OUTBOX_TEST_DATABASE_URL") != ""
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		needed := ofTests.MatchString(name) || ownServer && password.MatchString(name)
		if ofServices.MatchString(name) && !needed {
			must(os.Unsetenv(name))
		}
	}
	// Downloads may need a proxy. Go bypasses it for loopback, but curl and Python do not.
	direct := cmp.Or(os.Getenv("NO_PROXY"), os.Getenv("no_proxy"))
	if direct != "*" {
		direct = "localhost,127.0.0.1," + direct
	}
	must(os.Setenv("NO_PROXY", direct))
	must(os.Setenv("no_proxy", direct))
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
