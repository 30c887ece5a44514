package shop

import (
	"bytes"
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// output captures the demo's output. Once it contains text, Write calls seen and returns its error.
type output struct {
	bytes.Buffer
	text string
	seen func() error
}

func (o *output) Write(p []byte) (int, error) {
	n, _ := o.Buffer.Write(p)
	if o.text != "" && strings.Contains(o.String(), o.text) {
		return n, o.seen()
	}
	return n, nil
}

var lines = regexp.MustCompile(`(?m)^invoice (\d+) +(\w+) +(?:<?[\d.]+ ms)?(?: +(.+))?$`)

// TestPromises interrupts the demo, as Ctrl-C does, and checks the guarantees against its output.
func TestPromises(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	out := &output{text: "invoice 5", seen: func() error { stop(); return nil }}
	if err := Run(ctx, out, time.Minute, nil, nil); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	handled := make(map[string][]string) // event types by invoice
	notes := make(map[string]string)     // the events with each note
	total := 0
	for _, line := range lines.FindAllStringSubmatch(out.String(), -1) {
		number := line[1]
		eventType := line[2]
		note, _, _ := strings.Cut(line[3], ":")
		notes[note] += number + " " + eventType + ";"
		if note != "rolled back" && note != "failed" {
			handled[number] = append(handled[number], eventType)
			total++
		}
	}
	for number := range 4 { // all their events were committed before the stop
		want := []string{"InvoiceWritten", "InvoiceSent", "InvoicePaid"}
		if got := handled[strconv.Itoa(number+1)]; !slices.Equal(got, want) {
			t.Errorf("invoice %d: the handler got %q, want each event once and in order", number+1, got)
		}
	}
	for note, want := range map[string]string{
		"rolled back": "2 InvoiceCancelled;", "failed": "3 InvoiceSent;", "came again": "3 InvoiceSent;",
	} {
		if notes[note] != want {
			t.Errorf("%s: %q, want %q", note, notes[note], want)
		}
	}
	if !strings.Contains(out.String(), "\n"+strconv.Itoa(total)+" events. Median") {
		t.Errorf("the last lines do not speak of %d events", total)
	}
	if t.Failed() {
		t.Log("\n" + out.String())
	}
}

// TestGivenServer checks that the demo leaves no database behind on the user's server.
func TestGivenServer(t *testing.T) {
	t.Parallel()
	server, err := pgxpool.ParseConfig(pgtest.Cluster(t).URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	readerLeft := errors.New("the reader has left")
	for _, tt := range []struct {
		name   string
		length time.Duration
		out    *output
		want   error
	}{
		{"until the time is over", time.Second, &output{}, nil},
		{"until nobody reads any more", time.Minute, &output{text: "invoice 1", seen: func() error { return readerLeft }}, readerLeft},
	} {
		if err := Run(t.Context(), tt.out, tt.length, server, nil); !errors.Is(err, tt.want) {
			t.Errorf("%s: error %v, want %v", tt.name, err, tt.want)
		}
		if printed := strings.Contains(tt.out.String(), nextSteps); printed != (tt.want == nil) {
			t.Errorf("%s: printed\n%s", tt.name, tt.out)
		}
		if left := databases(t, server); left != 0 {
			t.Errorf("%s: %d databases are left", tt.name, left)
		}
	}
}

func databases(t *testing.T, server *pgxpool.Config) (n int) {
	t.Helper()
	pool, err := pgxpool.NewWithConfig(t.Context(), server.Copy())
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	const sql = "SELECT count(*) FROM pg_database WHERE starts_with(datname, $1)"
	if err := pool.QueryRow(t.Context(), sql, measure.DatabasePrefix).Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}
