package main

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// tiered has two tests of the same name in different tiers, and a module outside go.work.
func tiered() map[string]string {
	const head = "\nimport (\"testing\"; \"example/tier\")\n"
	return map[string]string{
		"a/a_test.go": "package a" + head + `
func TestQuick(t *testing.T) { t.Log("ran a.Quick") }
func TestSame(t *testing.T) { tier.In(t, tier.Slow); t.Log("ran a.Same") }
func TestBoth(t *testing.T) { tier.In(t, tier.Default, tier.Chaos); t.Log("ran a.Both") }`,
		"a/b/b_test.go": "package b" + head + `
func TestSame(t *testing.T) { tier.In(t, tier.Kafka); t.Log("ran b.Same") }
func TestLong(t *testing.T) { tier.In(t, tier.Slow); t.Log("ran b.Long") }`,
		"other/go.mod":        "module other\n\ngo 1.26\n",
		"other/other_test.go": "package other\nimport \"testing\"\nfunc TestOther(t *testing.T) { t.Log(\"ran other\") }",
		"testdata/x_test.go":  "not Go",
	}
}

func ran(output string) string {
	var names []string
	for _, match := range regexp.MustCompile(`: ran (\S+)`).FindAllStringSubmatch(output, -1) {
		names = append(names, match[1])
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestTiersAndFoldersSelect(t *testing.T) {
	test := inRepository(t, tiered())
	for args, want := range map[string]string{
		"-tier default":                      "a.Both a.Quick other",
		"-tier slow":                         "a.Same b.Long",
		"-tier chaos,kafka":                  "a.Both b.Same",
		"-tier default,slow -in ./a":         "a.Both a.Quick a.Same",
		"-tier default -except ./a/...":      "other",
		"-tier slow -in ./a/... -except ./a": "b.Long",
	} {
		got, code := test(strings.Fields("-v " + args)...)
		if code != 0 || ran(got) != want || !strings.HasSuffix(got, " passed, 0 failed, 0 skipped\n") {
			t.Errorf("%s: exit code %d, want the tests %s:\n%s", args, code, want, got)
		}
	}
}

func TestPlainGoTestRunsTheGateOrWhatIsNamed(t *testing.T) {
	inRepository(t, tiered())
	t.Setenv("OUTBOX_TEST_TIERS", "")
	for flag, want := range map[string]string{"-run=": "a.Both a.Quick", "-run=TestSame": "a.Same"} {
		got, err := exec.CommandContext(t.Context(), "go", "test", "-v", flag, "./a").CombinedOutput()
		if err != nil || ran(string(got)) != want {
			t.Errorf("%s: %v, want the tests %s:\n%s", flag, err, want, got)
		}
	}
}

func TestSelectionOfNothingFails(t *testing.T) {
	test := inRepository(t, tiered())
	for args, want := range map[string]string{
		"-tier default,slwo":  `no test belongs to the tier "slwo"`,
		"-in ./c":             "./c has no tests",
		"-except ./c":         "./c has no tests",
		"-tier kafka -in ./a": "no test in [./a] belongs to the tiers [kafka]",
	} {
		if got, code := test(strings.Fields(args)...); code != 1 || got != want {
			t.Errorf("%s: exit code %d and %q, want %q", args, code, got, want)
		}
	}
}

func TestMisplacedTierFails(t *testing.T) {
	for name, functions := range map[string]string{
		"not first":    `func TestA(t *testing.T) { t.Parallel(); tier.In(t, tier.Slow) }`,
		"in a subtest": `func TestA(t *testing.T) { t.Run("b", func(t *testing.T) { tier.In(t, tier.Slow) }) }`,
		"in a helper":  `func slow(t *testing.T) { tier.In(t, tier.Slow) }`,
		"no constant":  `func TestA(t *testing.T) { tier.In(t, "slow") }`,
		"no tier":      `func TestA(t *testing.T) { tier.In(t) }`,
	} {
		t.Run(name, func(t *testing.T) {
			got, code := goTest(t, functions)("-run=.")
			if code != 1 || !strings.HasPrefix(got, "a_test.go:3:") || !strings.Contains(got, "first statement") {
				t.Errorf("exit code %d: %s", code, got)
			}
		})
	}
}
