package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
)

var duration = regexp.MustCompile(`\d+\.\d+s`)

// inRepository changes into a new repository with these files. The returned function runs
// testreport there, and returns the output without durations, and the exit code. Repeated calls may
// hit the test cache.
func inRepository(t *testing.T, files map[string]string) func(args ...string) (string, int) {
	t.Helper()
	source, err := os.ReadFile("../tier/tier.go")
	if err != nil {
		t.Fatal(err)
	}
	files["tier/tier.go"] = string(source)
	files["go.mod"] = "module example\n\ngo 1.26\n"
	files["go.work"] = "go 1.26\n\nuse .\n"
	t.Chdir(t.TempDir())
	for name, content := range files {
		err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("CI", "true") // It has no effect.
	t.Setenv(installed.NoSkipsVariable, "")
	t.Setenv("GOWORK", "")
	t.Setenv("GOFLAGS", strings.ReplaceAll(os.Getenv("GOFLAGS"), "-count=1", "")+" -vet=off")

	return func(args ...string) (string, int) {
		var stdout, stderr strings.Builder
		err := run(args, nil, &stdout, &stderr)
		output := duration.ReplaceAllString(stderr.String()+stdout.String(), "TIME")
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return output, exit.ExitCode()
		}
		if err != nil {
			return output + err.Error(), 1
		}
		return output, 0
	}
}

// goTest is inRepository with one test file. Its function takes a flag of `go test`.
func goTest(t *testing.T, functions string) func(flag string) (string, int) {
	t.Helper()
	test := inRepository(t, map[string]string{"a_test.go": "package example\nimport \"testing\"\n" + functions})
	return func(flag string) (string, int) { return test("--", flag) }
}

func TestPassingRunEndsWithItsSkips(t *testing.T) {
	test := goTest(t, `
func TestNoisy(t *testing.T) { println("a library's line"); t.Log("a log") }
func TestBare(t *testing.T)  { t.SkipNow() }
func TestBrokers(t *testing.T) {
	for _, name := range []string{"b", "a"} {
		t.Run(name, func(t *testing.T) { t.Parallel(); t.Log("first"); t.Skip("redis is missing") })
	}
}`)
	const skips = `
Skipped tests, by reason:
  no reason given
      example: TestBare
  redis is missing
      example: TestBrokers (2 subtests)
`
	for _, c := range []struct{ name, flag, want string }{
		{"twice each", "-count=2", "ok  \texample\tTIME\n" + skips + "4 passed, 0 failed, 3 skipped\n"},
		{"once", "-run=.", "ok  \texample\tTIME\n" + skips + "2 passed, 0 failed, 3 skipped\n"},
		{"from the cache", "-run=.", "ok  \texample\t(cached)\n" + skips + "2 passed, 0 failed, 3 skipped\n"},
		{"without skips", "-run=Noisy", "ok  \texample\tTIME\n1 passed, 0 failed, 0 skipped\n"},
	} {
		got, code := test(c.flag)
		// An earlier run of this test may have filled the cache.
		if c.name != "from the cache" {
			got = strings.Replace(got, "(cached)", "TIME", 1)
		}
		if got != c.want || code != 0 {
			t.Errorf("%s: exit code %d, and the output\n%s\nwant\n%s", c.name, code, got, c.want)
		}
	}

	t.Setenv(installed.NoSkipsVariable, "1")
	for flag, want := range map[string]int{"-run=Bare": 1, "-run=Brokers": 0} {
		if got, code := test(flag); code != want {
			t.Errorf("without skips, %s: exit code %d, want %d\n%s", flag, code, want, got)
		}
	}
}

func TestFailureShowsOnlyItsOwnLog(t *testing.T) {
	long := strings.Repeat("x", 10_000)
	test := goTest(t, `
func TestGood(t *testing.T) { t.Log("hidden\n`+long+`"); println("on stderr\n        indented") }
func TestBad(t *testing.T) {
	t.Run("good", func(t *testing.T) { t.Log("hidden") })
	t.Run("bad", func(t *testing.T) { t.Error("got 1\nwant `+long+`") })
}`)
	want := `on stderr
        indented
--- FAIL: TestBad/bad (TIME)
    a_test.go:7: got 1
        want ` + long + `
--- FAIL: TestBad (TIME)
FAIL
FAIL	example	TIME
1 passed, 1 failed, 0 skipped
FAIL example
`
	got, code := test("-run=.")
	if got != want || code != 1 {
		t.Errorf("exit code %d, and the output\n%s\nwant\n%s", code, got, want)
	}
}

func TestFailureOutsideOfATest(t *testing.T) {
	for name, c := range map[string]struct {
		functions string
		flag      string
		want      string
		code      int
	}{
		"compiler": {`func TestA(t *testing.T) { missing() }`, "-run=.", "undefined: missing", 1},
		"panic":    {`func TestA(t *testing.T) { go panic("boom"); select {} }`, "-run=.", "panic: boom", 1},
		"timeout":  {`func TestA(t *testing.T) { select {} }`, "-timeout=10ms", "test timed out", 1},
		"TestMain": {`func TestA(*testing.T) {}; func TestMain(m *testing.M) { m.Run(); panic("a leak") }`, "-run=.", "a leak", 1},
		"limit":    {`func TestA(t *testing.T) { t.Fatal("(SQLSTATE 53300)") }`, "-run=.", "-p 1 -parallel 2", 1},
		"usage":    {`func TestA(*testing.T) {}`, "-count=many", `invalid value "many"`, 2},
	} {
		t.Run(name, func(t *testing.T) {
			got, code := goTest(t, c.functions)(c.flag)
			if !strings.Contains(got, c.want) || code != c.code {
				t.Errorf("exit code %d, want %d and %q in the output\n%s", code, c.code, c.want, got)
			}
		})
	}
}
