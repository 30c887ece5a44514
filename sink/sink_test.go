package sink

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	t.Parallel()

	t.Run("stdout writes to the given stream", func(t *testing.T) {
		t.Parallel()
		var out bytes.Buffer
		s, err := Parse("stdout", Options{Source: source, Stdout: &out})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Handle(t.Context(), newEvent(1)); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(out.String(), `"source":"/outbox/billing"`) {
			t.Errorf("wrote %q", out.String())
		}
	})

	t.Run("discard takes everything and needs no source", func(t *testing.T) {
		t.Parallel()
		s, err := Parse("discard", Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Handle(context.Background(), newEvent(1)); err != nil {
			t.Error(err)
		}
	})

	t.Run("names are those of the flag, addresses are without credentials", func(t *testing.T) {
		t.Parallel()
		for spec, want := range map[string]string{
			"stdout":                       "stdout",
			"discard":                      "discard",
			"http://localhost:8080/events": "http://localhost:8080/events",
			"HTTPS://ann:s3cret@example.com/a%2Fb?k=v#f": "https://example.com/a%2Fb",
		} {
			s, err := Parse(spec, Options{Source: source})
			if err != nil {
				t.Errorf("Parse(%q): %v", spec, err)
			} else if s.String() != want {
				t.Errorf("Parse(%q) is called %q, want %q", spec, s, want)
			}
		}
	})

	t.Run("anything else is an error of one line that lists the choices", func(t *testing.T) {
		t.Parallel()
		for _, spec := range []string{"", "stdin", "Stdot", " stdout", "kafka://broker", "example.com/hook", "a\nb"} {
			s, err := Parse(spec, Options{Source: source})
			if err == nil {
				t.Errorf("Parse(%q) = %v", spec, s)
				continue
			}
			if text := err.Error(); !strings.Contains(text, "choose stdout, discard, or an address that begins with http://, https://") ||
				strings.Contains(text, "\n") {
				t.Errorf("Parse(%q): %v", spec, err)
			}
		}
	})

	t.Run("an address given by mistake is not repeated", func(t *testing.T) {
		t.Parallel()
		_, err := Parse("postgres://ann:s3cret@db/billing", Options{Source: source})
		if err == nil || strings.Contains(err.Error(), "s3cret") || !strings.Contains(err.Error(), `"postgres://…"`) {
			t.Errorf("got %v", err)
		}
	})

	t.Run("an invalid source or address yields no sink", func(t *testing.T) {
		t.Parallel()
		for spec, opts := range map[string]Options{
			"stdout":             {},
			"http://example.com": {Source: "my shop"},
			"http://":            {Source: source},
			"http:example.com":   {Source: source},
		} {
			if s, err := Parse(spec, opts); err == nil || s != nil {
				t.Errorf("Parse(%q) = %v, %v", spec, s, err)
			}
		}
	})
}

// The database tracks deliveries by these names, so they must never change.
func TestSubscriberNames(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]string{"stdout": "stdout", "discard": "discard", "http://h/": "webhook", "https://h/": "webhook"} {
		to, err := Parse(spec, Options{Source: "/s"})
		if err != nil {
			t.Fatal(err)
		}
		if got := to.Subscriber(); got != want {
			t.Errorf("%s: %s, want %s", spec, got, want)
		}
	}
}

func TestWordsAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	a, err := Scheme{Options: []Option{{Name: "create"}, {Name: "format"}, {Name: "max-bytes"}}}.parse("x://h?create=yes&format=Binary&max-bytes=4MB")
	if err != nil {
		t.Fatal(err)
	}
	if !a.Yes("create") || a.Choice("format", "binary") != "binary" || a.Number("max-bytes") != 4<<20 || a.Err() != nil {
		t.Errorf("options: %v", a.Err())
	}
	for _, spec := range []string{"STDOUT", "Discard"} {
		if _, err := Parse(spec, Options{Source: "/shop"}); err != nil {
			t.Error(err)
		}
	}
}

func TestRepeatedOption(t *testing.T) {
	t.Parallel()
	schemes := []Scheme{{
		Names:   []string{"x"},
		Options: []Option{Group, {Name: "token"}},
		Open:    func(*Address, string) (Sink, error) { return Discard{}, nil },
		Receive: func(*Address) (Source, error) { return nil, nil },
	}}
	for query, repeated := range map[string]string{
		"token=s3cret1":                 "",
		"token=s3cret1&token=s3cret2":   "token",
		"token=s3cret1&token=s3cret1":   "",
		"token=s3cret1&%74oken=s3cret2": "token",
		"token=s3cret1&token":           "token",
		"token=s3cret1&group=s3cret2":   "group",
	} {
		address := "x://ann:s3cret@h/s3cret?group=g&" + query
		want := "<nil>"
		if repeated != "" {
			want = "x://h: the address has the option " + repeated + " more than once: keep one"
		}
		_, sinkErr := Parse(address, Options{Schemes: schemes})
		_, sourceErr := ParseSource(address, SourceOptions{Schemes: schemes})
		if fmt.Sprint(sinkErr) != want || fmt.Sprint(sourceErr) != want {
			t.Errorf("%s: got %v for a sink and %v for a source, want %s", query, sinkErr, sourceErr, want)
		}
	}
}
