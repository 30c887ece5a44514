package debezium

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/kafka"
)

var schemes = []sink.Scheme{kafka.Scheme}

func openSink(t *testing.T, address string) sink.Sink {
	t.Helper()
	s, err := sink.Parse(address, sink.Options{Source: "/outbox/test", Schemes: schemes})
	must(t, err)
	t.Cleanup(s.(sink.Closer).Close)
	return s
}

func fakeKafka(t *testing.T) (broker string) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(6, "outbox.event.order"))
	must(t, err)
	t.Cleanup(cluster.Close)
	return cluster.ListenAddrs()[0]
}

func orderEvent(key, data string) *event.Event {
	return &event.Event{
		PublicID: uuid.New(), Type: "Paid", Version: 1, OccurredAt: time.Now(), Data: []byte(data),
		AggregateType: "order", AggregateID: event.AggregateID("order", key), Metadata: event.Metadata{AggregateKey: key},
	}
}

// The keys and partitions are those of Debezium 3.7.1, in a topic of six partitions.
func TestKeys(t *testing.T) {
	t.Parallel()
	const anywhere = -1
	order42 := orderEvent("42", "{}")
	copied := orderEvent(someUUID, "{}")
	copied.Metadata = order42.Metadata
	for _, tt := range []struct {
		options   string
		event     *event.Event
		key       string
		partition int32
	}{
		{"string", order42, "42", 4},
		{"string&format=structured", order42, "42", 4},
		{"string", orderEvent("", "{}"), "", 3},
		{"string", orderEvent(strings.ToUpper(someUUID), "{}"), strings.ToUpper(someUUID), 3},
		{"json&key-column=text", orderEvent(`zoë "1"`, "{}"), `"zoë \"1\""`, 3},
		{"json&key-column=text", orderEvent("\b\t\n\v\f\r\x1f\x7f<\u2028😀", "{}"), `"\b\t\n\u000B\f\r\u001F` + "\x7f<\u2028" + `\uD83D\uDE00"`, anywhere},
		{"json&key-column=bigint", order42, "42", 4},
		{"json-with-schema&key-column=varchar", order42, `{"schema":{"type":"string","optional":true},"payload":"42"}`, 1},
		{"json-with-schema&key-column=bigint-not-null", order42, `{"schema":{"type":"int64","optional":false},"payload":42}`, anywhere},

		// Debezium has no counterpart of these.
		{"none", order42, order42.AggregateID.String(), anywhere},
		{"string", copied, someUUID, 4},
		{"string", cloudevent.WithoutAggregateKey(order42), order42.AggregateID.String(), anywhere},
		{"json&key-column=bigint", orderEvent("007", "{}"), `"007"`, anywhere},
		{"json-with-schema&key-column=smallint", orderEvent("32768", "{}"), `{"schema":{"type":"string","optional":true},"payload":"32768"}`, anywhere},
	} {
		t.Run(tt.options, func(t *testing.T) {
			broker := fakeKafka(t)
			must(t, openSink(t, "kafka://"+broker+"?key-converter="+tt.options).Handle(t.Context(), tt.event))
			r := read(t, broker, "outbox.event.order", 1)[0]
			if r.Key == nil || string(r.Key) != tt.key || tt.partition != anywhere && r.Partition != tt.partition {
				t.Errorf("key %q in partition %d, want %q in %d", r.Key, r.Partition, tt.key, tt.partition)
			}
		})
	}
}

func TestValues(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		options, data, want string
		binary              bool
	}{
		{options: "none", data: `"a"`, want: `application/json "a"`},
		{options: "none", data: `null`, want: `application/json null`},
		{options: "string", data: `{"a": 1}`, want: `application/json {"a": 1}`},
		{options: "string", data: `"{ }"`, want: `application/json { }`},
		{options: "string", data: `""`, want: `text/plain `},
		{options: "string", data: `null`, want: `tombstone`},
		{options: "string&value-column=jsonb-not-null", data: `null`, want: `application/json null`},
		{options: "string", data: `"aGk="`, binary: true, want: `application/octet-stream hi`},
		{options: "json&value-column=text", data: `"aGk="`, binary: true, want: `application/json "aGk="`},
		{options: "json&value-column=jsonb", data: `{"a": 1}`, want: `application/json "{\"a\": 1}"`},
		{options: "json&value-column=jsonb", data: `null`, want: `application/json null`},
		{
			options: "json-with-schema&value-column=jsonb", data: `{}`,
			want: `application/json {"schema":{"type":"string","optional":true,"name":"io.debezium.data.Json","version":1},"payload":"{}"}`,
		},
	} {
		t.Run(tt.options, func(t *testing.T) {
			broker := fakeKafka(t)
			e := orderEvent("42", tt.data)
			e.Metadata.Binary = tt.binary
			must(t, openSink(t, "kafka://"+broker+"?value-converter="+tt.options).Handle(t.Context(), e))
			r := read(t, broker, "outbox.event.order", 1)[0]
			got := header(r, "content-type") + " " + string(r.Value)
			if r.Value == nil {
				got = "tombstone"
			}
			if got != tt.want {
				t.Errorf("%s: got %s, want %s", tt.data, got, tt.want)
			}
		})
	}
}

func TestInvalidOptions(t *testing.T) {
	t.Parallel()
	address := "kafka://" + fakeKafka(t) + "?"
	for options, want := range map[string]string{
		"key-converter=avro":                        "is not one of none, string, json, json-with-schema",
		"key-converter=json":                        "key-column must name the column's type",
		"key-converter=json&key-column=jsonb":       "key-column must name the column's type",
		"value-converter=string&value-column=bytea": "value-column must name the column's type",
		"value-column=text":                         "no effect without value-converter",
		"value-converter=string&format=structured":  "both set the body",
		"value-converter=string&format=other":       "is not one of binary, structured",
	} {
		_, err := sink.Parse(address+options, sink.Options{Schemes: schemes})
		if err == nil || strings.Count(err.Error(), want) != 1 || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v, want %s", options, err, want)
		}
	}
	_, err := sink.ParseSource(address+"value-converter=json&value-column=jsonb&group=test", sink.SourceOptions{Schemes: schemes})
	if err == nil || !strings.Contains(err.Error(), "cannot unwrap") {
		t.Errorf("an inbox for wrapped bodies: %v", err)
	}
}

func TestInboxWithTheAddressOfTheSink(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	address := "kafka://" + fakeKafka(t) + "?key-converter=json-with-schema&key-column=bigint&value-converter=string"
	to := openSink(t, address)
	for _, data := range []string{`{"a": 1}`, `"{\"a\":2}"`, `"hello"`, `null`} {
		must(t, to.Handle(t.Context(), orderEvent("42", data)))
	}
	source, err := sink.ParseSource(address+"&group=test", sink.SourceOptions{Schemes: schemes})
	must(t, err)
	in, err := inbox.New(inbox.Config{DB: db.Pool})
	must(t, err)
	ended := make(chan error, 1)
	go func() { ended <- in.Consume(t.Context(), source) }()
	t.Cleanup(func() {
		err := <-ended
		if !errors.Is(err, context.Canceled) {
			must(t, err)
		}
	})

	pgtest.Eventually(t, func() error {
		const want = `[{"a": 1}, {"a": 2}, "hello", null]`
		var got string
		err := db.Pool.QueryRow(t.Context(), `SELECT jsonb_agg(payload -> 'data' ORDER BY id)::text FROM events.outbox
			WHERE payload #>> '{metadata,aggregate_key}' = '42'`).Scan(&got)
		if err == nil && got != want {
			return fmt.Errorf("the inbox has %s, want %s", got, want)
		}
		return err
	})
}
