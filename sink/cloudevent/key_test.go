package cloudevent

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
)

func eventWithKey(key string) *event.Event {
	e := newEvent()
	e.AggregateID = event.AggregateID(e.AggregateType, key)
	e.Metadata.AggregateKey = key
	return e
}

// sent returns the attributes that a receiver gets in the binary and in the structured mode.
func sent(t *testing.T, e *event.Event) []map[string]json.RawMessage {
	t.Helper()
	names := NewHeaders("ce-")
	binary := &Message{Body: e.Data, Encoded: true}
	names.Each(source, e, func(name, value string) {
		if value != "" {
			binary.Headers = append(binary.Headers, Header{name, HeaderValue(value)})
		}
	})
	var modes []map[string]json.RawMessage
	for _, m := range []*Message{binary, {Body: Append(nil, source, e)}} {
		got, err := names.ParseMessage(m)
		if err != nil {
			t.Fatal(err)
		}
		modes = append(modes, got.Attributes)
	}
	return modes
}

func TestWhichKeysAreSent(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]bool{
		"42": true, " a b ": true, "100%": true, "%41": true, `"a"`: true, "Müller€😀": true,
		strings.Repeat("x", 1024): true, strings.Repeat("ü", 170): true,

		"": false, "018F6B1E-7C5D-7E2A-8A3B-4C5D6E7F8091": false,
		"a\r\nb: c": false, "a\tb": false, "\x00": false, "\x7f": false, "\u0085": false,
		"\ufffe": false, "\xff": false,
		strings.Repeat("x", 1025): false, strings.Repeat("ü", 171): false,
	} {
		for _, attributes := range sent(t, eventWithKey(key)) {
			value, there := attributes["aggregatekey"]
			if there != want {
				t.Errorf("the key %.40q is sent: %t, want %t: only a key that a header can carry, and no UUID", key, there, want)
			}
			if there && textOf(value) != key {
				t.Errorf("the key arrives as %.40s, want it unchanged: %.40q", value, key)
			}
		}
	}
}

func TestKeyOfAnotherAggregateIsNotSent(t *testing.T) {
	t.Parallel()
	e := eventWithKey("42")
	e.Metadata.AggregateKey = "43"
	for _, attributes := range sent(t, e) {
		if value := attributes["aggregatekey"]; value != nil {
			t.Errorf("sent %s", value)
		}
	}
}

func TestReceivedKeys(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, stored  string
		received      event.Attributes
		key, otherKey string
	}{
		{"by this inbox", "ü", `{"aggregatekey": "ü", "n": 1}`, "ü", ""},
		{"by an earlier inbox", "", `{"aggregatekey": "ü", "n": 1}`, "ü", ""},
		{"percent-encoded", "", `{"aggregatekey": "%C3%BC", "n": 1}`, "ü", ""},
		{"as the subject", "ü", `{"subject": "ü", "n": 1}`, "ü", ""},
		{"as the subject, a hop earlier", "", `{"receivedsubject": "ü", "n": 1}`, "", ""},
		{"not the subject's", "", `{"aggregatekey": "x", "n": 1}`, "", "x"},
		{"beside another subject", "ü", `{"subject": "ü", "aggregatekey": "x", "n": 1}`, "ü", "x"},
	} {
		e := eventWithKey("ü")
		e.Metadata.AggregateKey = tt.stored
		e.Metadata.Attributes = tt.received
		for _, got := range sent(t, e) {
			if textOf(got["aggregatekey"]) != tt.key || textOf(got["receivedaggregatekey"]) != tt.otherKey {
				t.Errorf("%s: sent %s", tt.name, got)
			}
		}
		for _, got := range sent(t, WithoutAggregateKey(e)) {
			if len(got) != 2 || got["outboxid"] == nil || got["n"] == nil {
				t.Errorf("%s: without the key, sent %s", tt.name, got)
			}
		}
		if e.Metadata.AggregateKey != tt.stored || e.Metadata.Attributes != tt.received {
			t.Errorf("%s: the event was changed for other subscribers", tt.name)
		}
	}
}

// A key arrives unchanged in both modes, or in neither.
func FuzzKey(f *testing.F) {
	for _, key := range []string{"42", `"%41 \"`, "\u2028€", "a\nb"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		modes := sent(t, eventWithKey(key))
		binary := textOf(modes[0]["aggregatekey"])
		structured := textOf(modes[1]["aggregatekey"])
		if binary != structured || binary != "" && binary != key || len(HeaderValue(binary)) > maxKeyBytes {
			t.Errorf("%q arrives as %q and %q", key, binary, structured)
		}
	})
}

func TestWithoutAggregateKeyKeepsEscapedNames(t *testing.T) {
	t.Parallel()
	for _, attributes := range []event.Attributes{
		`{"a\"b":1,"tenant":"x"}`,
		`{"a\\":1,"tenant":"x"}`,
		`{"a\nb":1}`,
		`{"a\":1,\"tenant":"x"}`,
	} {
		e := eventWithKey("17")
		e.Metadata.Attributes = attributes
		if got := WithoutAggregateKey(e).Metadata.Attributes; got != attributes {
			t.Errorf("%s became %s", attributes, got)
		}
	}
}
