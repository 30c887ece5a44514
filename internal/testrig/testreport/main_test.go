package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var duration = regexp.MustCompile(`\d+\.\d+s`)

// goTest creates a module whose only test file contains functions. The returned function runs `go
// test` there, and returns the output without durations, and the exit code. Repeated calls may hit
// the test cache.
func goTest(t *testing.T, functions string) func(args ...string) (string, int) {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"go.mod":    "module example\n\ngo 1.26\n",
		"a_test.go": "package example\nimport \"testing\"\n" + functions,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	t.Setenv("GOWORK", "off")
	t.Setenv("GOFLAGS", strings.ReplaceAll(os.Getenv("GOFLAGS"), "-count=1", ""))

	return func(args ...string) (string, int) {
		var stdout, stderr strings.Builder
		err := run(append(args, "-vet=off", "."), &stdout, &stderr)
		output := duration.ReplaceAllString(stderr.String()+stdout.String(), "TIME")
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			return output, exit.ExitCode()
		}
		if err != nil {
			t.Fatal(err)
		}
		return output, 0
	}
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
      example: TestBrokers/a, TestBrokers/b
`
	for _, c := range []struct{ name, flag, want string }{
		{"twice each", "-count=2", "ok  \texample\tTIME\n" + skips},
		{"once", "-run=.", "ok  \texample\tTIME\n" + skips},
		{"from the cache", "-run=.", "ok  \texample\t(cached)\n" + skips},
		{"without skips", "-run=Noisy", "ok  \texample\tTIME\nNo test was skipped.\n"},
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
FAIL example
`
	got, code := test()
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
		"TestMain": {`func TestMain(m *testing.M) { m.Run(); panic("a leak") }`, "-run=.", "a leak", 1},
		"usage":    {``, "-count=many", `invalid value "many"`, 2},
	} {
		t.Run(name, func(t *testing.T) {
			got, code := goTest(t, c.functions)(c.flag)
			if !strings.Contains(got, c.want) || code != c.code {
				t.Errorf("exit code %d, want %d and %q in the output\n%s", code, c.code, c.want, got)
			}
		})
	}
}
