package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestValuesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	a := &app{fromEnvironment: map[string]bool{}, environment: map[string]string{}}
	cmd, _, _ := newRootCommand(a).Find([]string{"run"})
	cases := []struct{ flag, typed, want string }{
		{"max-batch-bytes", "8MB", "8MiB"},
		{"retention", "1Y", "365d"},
		{"single", "yes", "true"},
		{"audit", "Off", "false"},
		{"log-level", "WARNING", "warn"},
		{"ordering", "PER_AGGREGATE", "per-aggregate"},
		{"concurrency", "8\r", "8"},
		{"group", `"relay"`, "relay"},
		{"source", "'a'", "'a'"},
	}
	for _, c := range cases {
		a.environment[variableOf(c.flag)] = c.typed
	}
	if err := a.readEnvironment(cmd); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		if got := cmd.Flag(c.flag).Value.String(); got != c.want {
			t.Errorf("--%s: %q is %q, want %q", c.flag, c.typed, got, c.want)
		}
	}
}

func TestMisspeltVariables(t *testing.T) {
	t.Parallel()
	for typed, meant := range map[string]string{
		"OUTBOX_CONCURENCY": "CONCURRENCY", "OUTBOX_SNIK": "SINK", "OUTBOX_SINK_URL": "SINK", "outbox_group": "GROUP",
		"OUTBOX_LOGLEVEL": "LOG_LEVEL", "OUTBOX_RETENTION_DAYS": "RETENTION", "OUTBOX_WEBHOOK_SECRETS": "WEBHOOK_SECRET",
	} {
		o := execute(t, "", []string{typed + "=sesame"}, "version")
		if want := "outbox: " + typed + " is ignored: did you mean OUTBOX_" + meant + "?\n"; o.code != exitClean || o.stderr != want {
			t.Errorf("%+v, want %s", o, want)
		}
	}
	quiet := []string{"OUTBOX_MAX_BODY=1", "OUTBOX_SNIK=", "OUTBOX_TEST_DATABASE_URL=x", "OUTBOX_SERVICE_HOST=x", "OUTBOX_AUDIT_PORT=tcp://x:1"}
	execute(t, "", append(quiet, "OUTBOX_SCHEMA=x"), "version").succeeds(t)

	log := execute(t, "", append(quiet, "OUTBOX_SCHEMA=x", "OUTBOX_SINKS=x"), "run").stderr
	if strings.Count(log, "variable_ignored") != 2 || !strings.Contains(log, `"warn","variable":"OUTBOX_SINKS","did_you_mean":"OUTBOX_SINK"`) {
		t.Errorf("log: %s", log)
	}
}

func TestListsOfSinks(t *testing.T) {
	t.Parallel()
	for want, texts := range map[string][]string{
		"a=http://h/a b=http://h/b":       {"a=http://h/a,b=http://h/b", "a=http://h/a, b=http://h/b", `"a=http://h/a" , "b=http://h/b"`},
		"stdout A=discard":                {"STDOUT,A=Discard"},
		"kafka://a:1,b:2/t stdout":        {"kafka://a:1,b:2/t,stdout"},
		"http://h/a,b?c=d,e=f,":           nil,
		"http://h/?a=http://x,b=http://y": nil,
	} {
		for _, text := range append(texts, want) {
			if got := splitSinks(text); !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("%s is %q", text, got)
			}
		}
	}
}

func TestListsForEachSink(t *testing.T) {
	t.Parallel()
	for _, types := range []string{"a=A,B b=C", "a=A, B, b=C", `a="A,B" b='C'`, `a=[A,B] b=["C"]`, `a=["A", "B"] b=C`, `a="A" , "B"` + "\r\nb=C"} {
		cmd := &cobra.Command{}
		own := perSink{}
		own.add(cmd)
		err := cmd.ParseFlags([]string{"--sink-types", types, "--sink-rate", "a=1/S,b=2/minute"})
		if err != nil || fmt.Sprintf("%q%q", own["a"].types, own["b"].types) != `["A" "B"]["C"]` || own["b"].rate != (perTime{2, duration(time.Minute)}) {
			t.Errorf("%s is %+v, %v", types, own, err)
		}
	}
	for types, want := range map[string]string{"a=A B": "put a comma", "a=A,b=B": "put a space"} {
		execute(t, "", nil, "run", "--sink", "a=discard,b=discard", "--sink-types", types).fails(t, exitUsage, want)
	}
}

// Splitting loses nothing but separators and quotes.
func FuzzLists(f *testing.F) {
	f.Add(`a=http://h/a,b=STDOUT, "c=X-Key: 1"`)
	letters := func(texts ...string) string {
		return strings.Map(func(r rune) rune {
			if r <= ' ' || r > '~' || strings.ContainsRune(`,"'`, r) {
				return -1
			}
			return unicode.ToLower(r)
		}, strings.Join(texts, ""))
	}
	f.Fuzz(func(t *testing.T, text string) {
		lists := [][]string{splitSinks(text)}
		for _, flag := range sinkFlags {
			lists = append(lists, flag.split(text))
		}
		for _, list := range lists {
			if letters(list...) != letters(text) {
				t.Errorf("%q", list)
			}
		}
	})
}

func TestTypesWithAnotherSeparatorWarn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for types, warns := range map[string]bool{"a=A;B": true, "a=A|B": true, "a=A,B": false} {
		o := outboxOn(t, db, "run", "--dry-run", "--sink", "a=discard", "--sink-types", types)
		if o.code != exitClean || strings.Contains(o.stderr, "type_looks_like_a_list") != warns {
			t.Errorf("%s: %+v", types, o)
		}
	}
}
