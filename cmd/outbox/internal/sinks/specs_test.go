package sinks

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
)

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
			if got := splitSpecs(text); !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("%s is %q", text, got)
			}
		}
	}
}

func TestListsForEachSink(t *testing.T) {
	t.Parallel()
	for _, types := range []string{"a=A,B b=C", "a=A, B, b=C", `a="A,B" b='C'`, `a=[A,B] b=["C"]`, `a=["A", "B"] b=C`, `a="A" , "B"` + "\r\nb=C"} {
		cmd := &cobra.Command{}
		own := overridesBySink{}
		own.add(cmd)
		err := cmd.ParseFlags([]string{"--sink-types", types, "--sink-rate", "a=1/S,b=2/minute"})
		if err != nil || fmt.Sprintf("%q%q", own["a"].types, own["b"].types) != `["A" "B"]["C"]` || own["b"].rate != (flagtype.Rate{Events: 2, Per: flagtype.Duration(time.Minute)}) {
			t.Errorf("%s is %+v, %v", types, own, err)
		}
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
		lists := [][]string{splitSpecs(text)}
		for _, flag := range overrideFlags {
			lists = append(lists, flag.split(text))
		}
		for _, list := range lists {
			if letters(list...) != letters(text) {
				t.Errorf("%q", list)
			}
		}
	})
}

func TestWithoutPasswords(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		a, b []string
		same bool
	}{
		{[]string{"redis://me:old@h/0?stream=a"}, []string{"redis://me:new@h/0?stream=a"}, true},
		{[]string{"redis://h/0?stream=a"}, []string{"redis://h/0?stream=b"}, false},
		{[]string{"x=https://h/1", "y=stdout"}, []string{"y=stdout", "x=https://h/1"}, true},
		{[]string{"x=https://h/?t=1"}, []string{"x=https://h/?t=2"}, false},
	} {
		a := withoutPasswords(tt.a)
		b := withoutPasswords(tt.b)
		if (a == b) != tt.same || strings.Contains(a, "old") {
			t.Errorf("%s and %s", a, b)
		}
	}
}
