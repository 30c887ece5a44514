package publish

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

func TestParseLine(t *testing.T) {
	t.Parallel()
	const start = `{"aggregate_type":"invoice","aggregate_id":"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"`

	t.Run("reads every field", func(t *testing.T) {
		t.Parallel()
		m, err := parseLine([]byte(start + `,"event_type":"InvoicePaid","data":{"n":12345678901234567890.10},"version":3,"correlation_id":"c","causation_id":"e"}`))
		if err != nil {
			t.Fatal(err)
		}
		if m.AggregateType != "invoice" || m.AggregateID.String() != invoice || m.EventType != "InvoicePaid" ||
			fmt.Sprintf("%s", m.Data) != `{"n":12345678901234567890.10}` || m.Version != 3 || m.CorrelationID != "c" || m.CausationID != "e" {
			t.Errorf("%+v", m)
		}
	})
	t.Run("takes type for event_type, and null for data", func(t *testing.T) {
		t.Parallel()
		m, err := parseLine([]byte(start + `,"type":"InvoicePaid","data":null}`))
		if err != nil || m.EventType != "InvoicePaid" || fmt.Sprintf("%s", m.Data) != "null" {
			t.Errorf("%+v, %v", m, err)
		}
	})
	t.Run("takes a version as exports write it", func(t *testing.T) {
		t.Parallel()
		for _, version := range []string{`20.0`, `"20"`} {
			if m, err := parseLine([]byte(start + `,"type":"E","data":1,"version":` + version + "}")); m.Version != 20 {
				t.Errorf("%s: %+v, %v", version, m, err)
			}
		}
	})
	for rest, want := range map[string]string{
		`{"aggregate_type":7}`:                   "aggregate_type cannot be a number",
		`[1]`:                                    "is not a JSON object",
		`null`:                                   "is not a JSON object",
		`hello`:                                  "is not a JSON object",
		"{\"type\":\"\xff\"}":                    "is not valid UTF-8",
		start:                                    "is not JSON: at byte 81: unexpected end",
		`{`:                                      "jq -c .",
		start + `,"type":"E\ud83d","data":1}`:    "half of a surrogate pair",
		start + `,"type":"E","data":1,"Data":2}`: "has two values for data",
		start + `,}`:                             "invalid character looking for",
		start + `,"type":"E","data":1} {}`:       "after top-level value",
		start + `,"type":"E","data":1,"payload":{}}`:     `unknown field "payload"`,
		start + `,"type":"E","event_type":"F","data":1}`: "event_type differs from type",
		start + `,"type":"E"}`:                           "data is missing (for an event without data, write null)",
		`{"aggregate_id":"7","type":"E","event_type":"F","version":0}`: "event_type differs from type; aggregate_type is missing; " +
			`data is missing (for an event without data, write null); version 0 is less than 1`,
		start + `,"type":"E","data":1,"version":0}`:   "version 0 is less than 1",
		start + `,"type":"E","data":1,"version":1.5}`: "version cannot be a number 1.5",
		`{"type":"E","data":1}`:                       "aggregate_type is missing; aggregate_id is missing",
		`{"type":"E","data":1,"aggregate_id":7.5}`:    `aggregate_id 7.5 is ambiguous`,
	} {
		t.Run("refuses "+rest, func(t *testing.T) {
			t.Parallel()
			if _, err := parseLine([]byte(rest)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
		})
	}
}

func TestErrorsOfALineQuoteNoData(t *testing.T) {
	t.Parallel()
	const start = `{"aggregate_type":"invoice","aggregate_id":17,"type":"E",`
	for _, rest := range []string{
		`"data":{"ZXZ":ZXZ}}`, `"data":"\ZXZ"}`, `"data":"ZXZ`, `"data":1} ZXZ`, "\"data\":\"ZXZ\xff\"}",
		`"data":"ZXZ","data":"XZX"}`, `"data":{"version":1,"data":"ZXZ"}}`, `"data":1,"ZXZ@example.org":"ZXZ"}`,
		`"data":1,"correlation_id":["ZXZ"]}`, `"data":1,"version":"ZXZ"}`,
	} {
		if _, err := parseLine([]byte(start + rest)); err == nil || strings.ContainsAny(err.Error(), "ZX") {
			t.Errorf("%s: got %v, want an error without any part of the data", rest, err)
		}
	}
}

func FuzzParseLine(f *testing.F) {
	f.Add([]byte(eventLine(1)))
	f.Add([]byte(`{"type":"E","data":[1e400,"\ud800"],"version":-1}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if len(text) == 0 {
			return // The batchReader skips blank lines.
		}
		m, err := parseLine(text)
		if err != nil && strings.Contains(err.Error(), "\n") {
			t.Errorf("the error has several lines: %q", err)
		}
		if err == nil && m.Data == nil {
			t.Error("no data, and no error")
		}
	})
}

func eventLine(n int) string {
	return fmt.Sprintf(`{"aggregate_type":"invoice","aggregate_id":"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091","type":"InvoicePaid","data":{"n":%d}}`+"\n", n)
}

// eventLines returns lines 1 to n.
func eventLines(n int) string {
	var text strings.Builder
	for i := range n {
		text.WriteString(eventLine(i + 1))
	}
	return text.String()
}

func TestBatches(t *testing.T) {
	t.Parallel()
	read := func(t *testing.T, r io.Reader) (sizes []int, last *batch, err error) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		b := newBatchReader(ctx, r)
		for {
			batch, err := b.next(ctx)
			if err != nil || len(batch.messages) == 0 {
				return sizes, last, err
			}
			sizes = append(sizes, len(batch.messages))
			last = batch
		}
	}
	t.Run("hold 500 lines", func(t *testing.T) {
		t.Parallel()
		sizes, _, err := read(t, strings.NewReader(eventLines(1203)))
		if err != nil || fmt.Sprint(sizes) != "[500 500 203]" {
			t.Errorf("%v, %v", sizes, err)
		}
	})
	t.Run("end with the last line where that fills one", func(t *testing.T) {
		t.Parallel()
		if sizes, _, err := read(t, strings.NewReader(eventLines(500))); err != nil || fmt.Sprint(sizes) != "[500]" {
			t.Errorf("%v, %v", sizes, err)
		}
	})
	t.Run("end earlier where lines are long", func(t *testing.T) {
		t.Parallel()
		long := strings.Replace(eventLine(1), `"data":`, `"data":`+strings.Repeat(" ", batchBytes/2), 1)
		if sizes, _, err := read(t, strings.NewReader(long+long+long)); err != nil || fmt.Sprint(sizes) != "[2 1]" {
			t.Errorf("%v, %v", sizes, err)
		}
	})
	t.Run("skip blank lines, but count them", func(t *testing.T) {
		t.Parallel()
		_, last, err := read(t, strings.NewReader("\n  \r\n"+eventLine(1)+"\n"+strings.TrimSpace(eventLine(2))))
		if err != nil || last == nil || fmt.Sprint(last.lineNumbers) != "[3 5]" || last.lastLine() != 5 {
			t.Errorf("%+v, %v", last, err)
		}
	})
	t.Run("are the same in every form", func(t *testing.T) {
		t.Parallel()
		_, want, _ := read(t, strings.NewReader(eventLines(2)))
		forms := saved.Forms(eventLines(2))
		delete(forms, "CR")
		forms["joined files"] = "\ufeff" + eventLine(1) + "\ufeff" + eventLine(2)
		forms["padded names"] = strings.NewReplacer(`:"`, `:" `, `",`, ` ",`).Replace(eventLines(2))
		for name, form := range forms {
			if _, got, err := read(t, strings.NewReader(form)); err != nil || !reflect.DeepEqual(got.messages, want.messages) {
				t.Errorf("%s: %+v, %v", name, got, err)
			}
		}
	})
	t.Run("are refused in other forms", func(t *testing.T) {
		t.Parallel()
		forms := saved.UnreadableForms(eventLines(2))
		forms["CR"] = saved.Unreadable{Content: saved.Forms(eventLines(2))["CR"], Cause: "CR alone"}
		for name, form := range forms {
			if _, _, err := read(t, strings.NewReader(form.Content)); !form.IsRefusedBy(err) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
	t.Run("are none without lines", func(t *testing.T) {
		t.Parallel()
		if sizes, _, err := read(t, strings.NewReader("\n\n")); err != nil || sizes != nil {
			t.Errorf("%v, %v", sizes, err)
		}
	})
	t.Run("name a bad line", func(t *testing.T) {
		t.Parallel()
		if _, _, err := read(t, strings.NewReader("\n"+eventLine(1)+"{\n")); err == nil || !strings.HasPrefix(err.Error(), "line 3: ") {
			t.Errorf("%v", err)
		}
	})
	t.Run("end with an error of reading", func(t *testing.T) {
		t.Parallel()
		broken := io.MultiReader(strings.NewReader(eventLine(1)), brokenReader{})
		if _, _, err := read(t, broken); !errors.Is(err, errBroken) || !strings.HasPrefix(err.Error(), "line 2: ") {
			t.Errorf("%v", err)
		}
	})
}

var errBroken = errors.New("broken")

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, errBroken }

// slowFile pauses before each read for longer than a batch from a pipe would wait.
type slowFile struct{ *strings.Reader }

func (f slowFile) Read(p []byte) (int, error) {
	time.Sleep(2 * batchTimeout)
	return f.Reader.Read(p[:len(eventLine(1))])
}

func TestBatchesOfASlowFileAreFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBatchReader(t.Context(), slowFile{strings.NewReader(eventLines(3))}).next(t.Context())
		if err != nil || len(b.messages) != 3 {
			t.Errorf("%+v, %v", b, err)
		}
	})
}

func TestLinePublisherErrors(t *testing.T) {
	t.Parallel()
	t.Run("one event is not several", func(t *testing.T) {
		t.Parallel()
		p := &linePublisher{published: 1, nextLine: 2}
		if err := p.withResumeHint(t.Context(), io.ErrUnexpectedEOF); !strings.HasSuffix(err.Error(), "; published 1 event before that: resume from line 2") {
			t.Errorf("%v", err)
		}
	})
	t.Run("a batch whose commit is unknown is said to be", func(t *testing.T) {
		t.Parallel()
		p := &linePublisher{publish: func(context.Context, []outbox.Message) ([]int64, error) {
			return nil, fmt.Errorf("publish batch: %w", io.ErrUnexpectedEOF)
		}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := p.run(ctx, newBatchReader(ctx, strings.NewReader("\n"+eventLines(3))))
		if err == nil || !strings.HasPrefix(err.Error(), "the server did not confirm lines 2 to 4: check whether they were published before you repeat them: ") {
			t.Fatalf("%v", err)
		}
		if strings.Contains(err.Error(), "nothing was published") {
			t.Errorf("claims to know the outcome: %v", err)
		}
	})
	t.Run("one that the server refused is not", func(t *testing.T) {
		t.Parallel()
		b := &batch{lineNumbers: []int{2, 3, 4}}
		if err := b.wrapError(&pgconn.PgError{Code: "57014"}); !strings.HasPrefix(err.Error(), "lines 2 to 4: ") {
			t.Errorf("%v", err)
		}
	})
}

var invoice = uuid.MustParse("018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091").String()

func TestLineWithAttributesAndLock(t *testing.T) {
	t.Parallel()
	m, err := parseLine([]byte(`{"aggregate_type": "a", "aggregate_id": 1, "type": "E", "data": 1,
		"attributes": {"tenant": "acme"}, "lock_aggregate": true}`))
	if err != nil || m.Attributes.Get("tenant") != "acme" || !m.LockAggregate {
		t.Errorf("%+v, %v", m, err)
	}
}
