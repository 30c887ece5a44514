package inbox_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

func TestWebhookSendsBytesOn(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	to, err := sink.NewWebhook(sink.WebhookConfig{URL: serve(t, newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true})), Source: "/s"})
	if err != nil {
		t.Fatal(err)
	}
	defer to.CloseIdleConnections()
	e := &outbox.Event{Type: "T", Data: []byte(`"AP8="`)}
	e.Metadata.Binary = true
	e.Metadata.Attributes = `{"datacontenttype": "image/png"}`
	if err := to.Handle(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	if !value[bool](t, db.Pool, `SELECT payload @> '{"data": "AP8=", "metadata": {"cloudevent": {"datacontenttype": "image/png"}}}' FROM events.outbox`) {
		t.Errorf("stored %+v", events(t, db))
	}
}

func TestStoredExactlyOrRefused(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	in := newInbox(t, inbox.Config{DB: db.Pool, CallersAuthenticated: true})
	const (
		structured = "application/cloudevents+json"
		protobuf   = "application/protobuf"
	)
	for n, tt := range []struct {
		kind, header string
		body         string // in the structured mode: the members after id, source and type
		data         string
		binary       bool
		attributes   string // apart from the content type of the binary mode
		refused      string
	}{
		{kind: protobuf, body: "\x08\x96\x01\xff\xfe", data: `"CJYB//4="`, binary: true},
		{kind: protobuf, body: "\x08\x00", data: `"CAA="`, binary: true},
		{kind: protobuf, body: "hi", data: `"aGk="`, binary: true},
		{kind: protobuf, body: "\n ", data: `"CiA="`, binary: true},
		{kind: protobuf, header: "Content-Encoding: gzip", body: "\x1f\x8b", refused: "compressed with gzip"},
		{kind: "text/plain", body: " \n", data: `" \n"`},
		{kind: "text/plain", body: "a\x00", data: `"YQA="`, binary: true},
		{kind: "text/plain; charset=ISO-8859-1", body: "hi", data: `"hi"`},
		{kind: "text/plain; charset=ISO-8859-1", body: "\xc3\xbc", data: `"w7w="`, binary: true},
		{kind: "text/plain; charset=utf-16be", body: "N-", data: `"Ti0="`, binary: true},
		{kind: "application/atom+xml", body: "<ü/>", data: `"<ü/>"`},
		{kind: "text/json", body: "\ufeff" + `{"a":1}`, data: `{"a":1}`},
		{kind: "text/json", body: "\"\xfc\"", refused: "not valid UTF-8"},
		{kind: "text/json", body: "[1,]", refused: "at byte 4"},
		{kind: "text/\xff", refused: "not valid UTF-8"},
		{body: "\xff\xfe1\x00", data: `"//4xAA=="`, binary: true},
		{body: "\ufeff[1]", data: "[1]"},
		{body: "hello", data: `"hello"`},
		{body: "\xff", data: `"/w=="`, binary: true},
		{body: "[9007199254740993.10, 1e400]", data: "[9007199254740993.10, 1e400]"},
		{body: "1e999999", refused: "digits"},
		{body: `"\ud800"`, refused: "surrogate"},
		{body: `{"a":{"a":1},"b":[{"a":":"},{"a":"}"}]}`, data: `{"a":{"a":1},"b":[{"a":":"},{"a":"}"}]}`},
		{body: `[{"a":{},"\u0061":2}]`, refused: "a name twice in one object, at byte 17"},
		{header: `Ce-Subject: "order \"42\"%21"`, attributes: `"subject":"order \"42\"!"`},
		{header: "Ce-Tenant: M%C3%BCller", attributes: `"tenant":"Müller"`},
		{header: "Ce-Eventversion: 1.0", attributes: `"eventversion":"1.0"`},
		{header: "Ce-Time: 2020-01-01t00:00:00.123456789z", attributes: `"time":"2020-01-01t00:00:00.123456789z"`},
		{header: "Ce-Time: 2016-12-31T23:59:60Z", attributes: `"time":"2016-12-31T23:59:60Z"`},
		{header: "Ce-Subject: %FF", refused: "not valid UTF-8"},
		{header: "Ce-Subject: %00", refused: "subject: contains NUL"},
		{header: "Ce-Tenant: %00", refused: "contains NUL"},
		{header: "Ce-Type: U", refused: `two values for "type"`},
		{kind: structured, body: `"datacontenttype":"a/b","data_base64":"CJYB//4="`, data: `"CJYB//4="`, binary: true, attributes: `"datacontenttype":"a/b"`},
		{kind: structured, body: `"data":null,"data_base64":"aGk"`, data: `"aGk="`, binary: true},
		{kind: structured, body: `"dataschema":"urn:a","n":9007199254740993,"b":true,"subject":null`, attributes: `"dataschema":"urn:a","n":9007199254740993,"b":true`},
		{kind: structured, body: `"subject":"\uFFFD\ud83d\ude00"`, attributes: `"subject":"\ufffd😀"`},
		{kind: structured, body: `"subject":"\\ufffd\ud800"`, refused: "surrogate"},
		{kind: structured, body: `"tenant":"\udc00"`, refused: "surrogate"},
		{kind: structured, body: `"\udc00":1`, refused: "not valid Unicode"},
		{kind: structured, body: "\"subject\":\"\xff\"", refused: "not valid UTF-8"},
		{kind: structured, body: `"data":1,"data":2`, refused: `two values for "data"`},
		{kind: structured, body: `"data":1,"data_base64":"aGk="`, refused: "both data and data_base64"},
		{kind: structured, body: `"data_base64":"?"`, refused: "not a string in base64"},
		{kind: structured, body: `"Data":1`, refused: `has "Data", but neither`},
		{kind: structured, body: `"payload":"x"`, refused: `has "payload", but neither`},
		{kind: structured, body: `"dtaa":{}`, refused: `has "dtaa", but neither`},
	} {
		id := fmt.Sprint(n)
		body := tt.body
		contentType := tt.kind
		if tt.kind == structured {
			body = fmt.Sprintf(`{"specversion":"1.0","id":%q,"source":"/s","type":"T",%s}`, id, body)
			contentType = ""
		}
		r := request(t, map[string]string{"Ce-Id": id, "Ce-Source": "/s", "Ce-Type": "T", "Content-Type": tt.kind}, body)
		if name, value, ok := strings.Cut(tt.header, ": "); ok {
			r.Header.Add(name, value)
		}
		answered := answer(in, r)
		got := value[string](t, db.Pool, `SELECT COALESCE(min(jsonb_build_array(payload -> 'data', payload -> 'metadata' ? 'data_base64',
			COALESCE(payload #> '{metadata,cloudevent}', '{}'))::text), '') FROM events.outbox WHERE payload #>> '{metadata,causation_id}' = $1`, id)
		status := 422
		want := ""
		if tt.refused == "" {
			if contentType != "" {
				tt.attributes = fmt.Sprintf(`"datacontenttype":%q`, contentType)
			}
			status = 204
			want = value[string](t, db.Pool, "SELECT $1::jsonb::text", fmt.Sprintf("[%s, %t, {%s}]", cmp.Or(tt.data, "null"), tt.binary, tt.attributes))
		}
		if answered.Code != status || !strings.Contains(answered.Body.String(), tt.refused) || got != want {
			t.Errorf("%q %q %q: %d %s%s, want %d %s%s", tt.kind, tt.header, tt.body, answered.Code, answered.Body, got, status, tt.refused, want)
		}
	}
}
