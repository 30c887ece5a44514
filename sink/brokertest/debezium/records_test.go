package debezium

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const someUUID = "018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"

// table is one layout of the router's table. Its columns are named as in the sink's options.
type table struct{ key, payload string }

var tables = []table{
	{"varchar-not-null", "jsonb"},
	{"text", "text"},
	{"uuid", "json"},
	{"uuid-not-null", "jsonb-not-null"},
	{"bigint-not-null", "varchar-not-null"},
	{"integer", "json-not-null"},
	{"smallint", "text-not-null"},
	{"char", "varchar"},
}

func (b table) name() string { return "outbox_" + strings.ReplaceAll(b.key, "-", "_") }

func (b table) create(t *testing.T, db *pgtest.DB) {
	sql := strings.NewReplacer("-", " ", "varchar", "varchar(1000000)", "char", "char(40)")
	db.Exec(t, fmt.Sprintf("CREATE TABLE %s (id uuid PRIMARY KEY, aggregatetype text, aggregateid %s, type text, payload %s)",
		b.name(), sql.Replace(b.key), sql.Replace(b.payload)))
}

// allCharacters returns the Basic Multilingual Plane without NUL, and a sample of the other planes.
func allCharacters() string {
	var text strings.Builder
	for r := rune(1); r <= 0x10FFFF; r++ {
		if r <= 0xFFFF || r%1021 == 0 {
			text.WriteRune(r)
		}
	}
	return text.String()
}

func (b table) keys() []string {
	uuids := []string{someUUID, strings.ToUpper(someUUID), "018F" + someUUID[4:], "{" + someUUID + "}", strings.ReplaceAll(someUUID, "-", ""), uuid.Nil.String()}
	numbers := []string{"0", "42", "-1", "007", "+5", "32767", "-32768"}
	switch strings.TrimSuffix(b.key, "-not-null") {
	case "uuid":
		return uuids
	case "bigint":
		return append(numbers, "9223372036854775807", "-9223372036854775808")
	case "integer", "smallint", "char":
		return numbers
	}
	texts := []string{"", " ", " a b ", "null", "1.50", `zoë "1"`, `a\b/<&>'`, "%41", "a\r\n\tb", "😀", allCharacters(), "x" + strings.Repeat("😀", 5000)}
	return append(append(texts, uuids...), numbers...)
}

// payloads returns values for the column payload. nil stands for NULL.
func (b table) payloads() (list []*string) {
	quoted, _ := json.Marshal(allCharacters())
	texts := []string{
		`{}`, `[]`, `null`, `true`, `1e3`, `""`, `"null"`, `"a \"b\""`, ` { "bb":1,"a" :null, "bb":[] }` + "\n",
		`{"a":1234567890.12345678901234567890,"b":10.50}`, `{"s":"é<\u00e9\n\/😀"}`, `{"version":2,"data":1}`, "[" + string(quoted) + "]",
	}
	if !strings.HasPrefix(b.payload, "jsonb") {
		texts = append(texts, `{"a":"\u0000"}`, `["\ud800"]`, `[1e999999]`)
	}
	if !strings.HasPrefix(b.payload, "json") {
		texts = append(texts, "", " ", "hello", "{", allCharacters())
	}
	for _, text := range texts {
		list = append(list, &text)
	}
	if !strings.HasSuffix(b.payload, "-not-null") {
		list = append(list, nil)
	}
	return list
}

// fill inserts each key and each payload. It returns the rows' event types, which are unique.
func (b table) fill(t *testing.T, db *pgtest.DB) (types []string) {
	keys := b.keys()
	payloads := b.payloads()
	for i := range max(len(keys), len(payloads)) {
		types = append(types, b.name()+strconv.Itoa(i))
		db.Exec(t, "INSERT INTO "+b.name()+" VALUES (gen_random_uuid(), $1, $2, $3, $4)",
			b.name(), keys[i%len(keys)], types[i], payloads[i%len(payloads)])
	}
	return types
}

// The same rows go through Debezium, and through the page's trigger and Outbox. With each converter
// and each type of column, the keys, partitions and values are identical.
func TestSameRecordsAsDebezium(t *testing.T) {
	tier.In(t, tier.Debezium)
	cluster, server := realServers(t)
	db := pgtest.DatabaseOn(t, server)
	for _, b := range tables {
		b.create(t, db)
	}
	db.Exec(t, "CREATE PUBLICATION dbz_publication FOR ALL TABLES") // the connectors would race for it
	converters := map[string]string{"string": "storage.StringConverter", "json": "json.JsonConverter", "json-with-schema": "json.JsonConverter"}
	options := Options{Kafka: cluster.Address()}
	for name, class := range converters {
		settings := []string{
			"table.include.list=public.outbox_.*",
			"transforms.outbox.route.topic.replacement=debezium." + name + ".${routedByValue}",
			"transforms.outbox.table.fields.additional.placement=type:header:eventType",
		}
		for _, side := range []string{"key", "value"} {
			settings = append(settings, side+".converter=org.apache.kafka.connect."+class, fmt.Sprint(side, ".converter.schemas.enable=", name != "json"))
		}
		options.Connectors = append(options.Connectors, Connector{Name: strings.ReplaceAll(name, "-", "_"), Database: db.URL, Settings: settings})
	}
	Start(t, options).AwaitStreaming()

	worker, err := outbox.NewWorker(outbox.Config{Pool: db.Pool, ListenURL: db.URL})
	must(t, err)
	rows := map[table]int{}
	for _, b := range tables {
		rows[b] = len(b.fill(t, db))
		installTrigger(t, db, b.name())
		types := b.fill(t, db)
		for name := range converters {
			to := openSink(t, fmt.Sprintf("kafka://%s/outbox.%s.{aggregate_type}?create=true&key-converter=%[2]s&value-converter=%[2]s&key-column=%s&value-column=%s",
				cluster.Address(), name, b.key, b.payload))
			for _, eventType := range types {
				must(t, worker.Subscribe(eventType, name+"-"+b.key, to))
			}
		}
	}
	pgtest.Run(t, worker)

	for _, b := range tables {
		for name := range converters {
			topic := name + "." + b.name()
			t.Run(topic, func(t *testing.T) {
				compare(t, read(t, cluster.Address(), "outbox."+topic, rows[b]), read(t, cluster.Address(), "debezium."+topic, rows[b]))
			})
		}
	}
}

func compare(t *testing.T, ours, theirs []*kgo.Record) {
	byType := map[string]*kgo.Record{}
	for _, r := range ours {
		byType[header(r, "eventType")] = r
	}
	same := func(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }
	for _, want := range theirs {
		row := header(want, "eventType")
		got := byType[row]
		if got == nil {
			t.Fatalf("%s is missing", row)
		}
		if !same(got.Key, want.Key) || got.Partition != want.Partition {
			t.Errorf("%s: key %.200q in partition %d, want %.200q in %d", row, got.Key, got.Partition, want.Key, want.Partition)
		}
		if !same(got.Value, want.Value) {
			t.Errorf("%s: value %.200q (nil: %t), want %.200q", row, got.Value, got.Value == nil, want.Value)
		}
		for _, id := range []string{header(got, "id"), header(want, "id")} {
			if uuid.MustParse(id).String() != id {
				t.Errorf("%s: the header id is %q, want a plain UUID", row, id)
			}
		}
	}
	t.Logf("compared %d records", len(theirs))
}

// The page's trigger fails no insert that the old table accepts.
func TestTriggerAcceptsEveryRow(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	want := 0
	for _, b := range tables {
		b.create(t, db)
		installTrigger(t, db, b.name())
		want += len(b.fill(t, db))
	}
	db.Exec(t, "INSERT INTO outbox_text VALUES (gen_random_uuid(), NULL, NULL, NULL, NULL), (gen_random_uuid(), '', '', '', '')")
	want += 2

	// For publishers that need their row, the page advises AFTER INSERT.
	db.Exec(t, `DROP TRIGGER outbox_text_moves ON outbox_text;
		CREATE TRIGGER outbox_text_moves AFTER INSERT ON outbox_text FOR EACH ROW EXECUTE FUNCTION outbox_text_moves()`)
	var got int
	must(t, db.Pool.QueryRow(t.Context(), "INSERT INTO outbox_text VALUES (gen_random_uuid(), 'order', '42', 'Paid') RETURNING 1").Scan(&got))
	want++

	must(t, db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox").Scan(&got))
	if got != want {
		t.Errorf("%d events, want %d", got, want)
	}
}
