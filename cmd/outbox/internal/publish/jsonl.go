package publish

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/input"
	storable "github.com/outbox/outbox/internal/pg/insert"
)

const (
	// batchLines and batchBytes are the limits of a batch.
	batchLines = 500
	batchBytes = 8 << 20
	// maxLine is the longest line, in bytes. The data of an event can have 256 MiB.
	maxLine = 1<<28 + 1<<16
)

// batchPatience is how long the first line of a batch waits for more lines from a pipe.
const batchPatience = 100 * time.Millisecond

// batches cuts NDJSON into batches of messages.
type batches struct {
	lines <-chan line
	file  bool // all lines are there, so no batch has to end early
	warn  func(text string)
}

// line is one line that is not blank, or the error that ended reading.
type line struct {
	input.Line
	err error
}

// newBatches begins to read. The goroutine ends with r or ctx, but nothing can interrupt a read.
func newBatches(ctx context.Context, r io.Reader, warn func(string)) batches {
	seeker, file := r.(io.Seeker)
	if file {
		_, err := seeker.Seek(0, io.SeekCurrent) // fails for a pipe
		file = err == nil
	}
	lines := make(chan line) // without a buffer: each line can be long
	go func() {
		defer close(lines)
		for l, err := range input.JSONLines(r, maxLine) {
			select {
			case lines <- line{l, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return batches{lines, file, warn}
}

// batch is some messages, and the numbers of their lines.
type batch struct {
	messages []outbox.Message
	numbers  []int
	bytes    int
}

// next returns the next batch. It is empty at the end.
func (b batches) next(ctx context.Context) (*batch, error) {
	batch := &batch{}
	var patience <-chan time.Time
	for len(batch.messages) < batchLines && batch.bytes < batchBytes {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-patience:
			return batch, nil
		case l, more := <-b.lines:
			if !more || l.err != nil {
				return batch, l.err
			}
			m, err := parseLine(l.Text, b.warn)
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", l.Number, err)
			}
			batch.messages = append(batch.messages, m)
			batch.numbers = append(batch.numbers, l.Number)
			batch.bytes += len(l.Text)
			if patience == nil && !b.file {
				patience = time.After(batchPatience)
			}
		}
	}
	return batch, nil
}

func (b *batch) last() int { return b.numbers[len(b.numbers)-1] }

// failed adds the lines to an error of publishing.
func (b *batch) failed(err error) error {
	if invalid, ok := errors.AsType[*outbox.InvalidMessageError](err); ok {
		first := invalid.Fields[0].Index
		return fmt.Errorf("line %d: %s", b.numbers[first], problems(invalid.Fields, first, func(field string) string { return field }))
	}
	if _, answered := errors.AsType[*pgconn.PgError](err); !answered && !pgconn.SafeToRetry(err) {
		return fmt.Errorf("the server did not confirm lines %d to %d: check whether they were published before you repeat them: %w", b.numbers[0], b.last(), err)
	}
	return fmt.Errorf("lines %d to %d: %w", b.numbers[0], b.last(), err)
}

// parseLine returns the message of one line.
func parseLine(text []byte, warn func(string)) (outbox.Message, error) {
	if err := checkLine(text); err != nil {
		return outbox.Message{}, err
	}
	var d description
	given := make(map[string]json.RawMessage)
	for name, value := range event.Attributes(text).All() {
		name = strings.ToLower(name)
		if earlier, twice := given[name]; twice && !bytes.Equal(earlier, value) {
			return outbox.Message{}, fmt.Errorf("has two values for %s", name)
		}
		given[name] = value
		if err := d.set(name, value); err != nil {
			return outbox.Message{}, err
		}
	}
	m, wrong := d.message(warn)
	if len(wrong) > 0 {
		return m, errors.New(problems(wrong, 0, func(field string) string { return field }))
	}
	return m, nil
}

// checkLine refuses a line that is not one JSON object.
func checkLine(text []byte) error {
	switch {
	case text[0] == '[':
		return errors.New("is not a JSON object: `jq -c '.[]'` turns an array into lines")
	case text[0] != '{':
		return errors.New("is not a JSON object")
	case len(text) == 1:
		return errors.New("is not JSON: `jq -c .` puts each object on one line")
	}
	if err := input.CheckJSON(text); err != nil {
		return fmt.Errorf("is not JSON: %w", err)
	}
	return nil
}

// exportedNumber matches 2 as exports of tables write it: 2.0 or "2".
var exportedNumber = regexp.MustCompile(`^"?([1-9]\d*)(?:\.0)?"?$`)

// set reads one field of a line.
func (d *description) set(name string, value json.RawMessage) error {
	switch name {
	case "aggregate_type":
		return decodeField(name, value, &d.AggregateType)
	case "aggregate_id":
		if len(bytes.Trim(value, "-0123456789")) == 0 { // a whole number
			d.AggregateID = string(value)
			return nil
		}
		if value[0] == '-' || '0' <= value[0] && value[0] <= '9' {
			return fmt.Errorf("aggregate_id %.40s is ambiguous: write a whole number such as 17, or put it in quotes", value)
		}
		return decodeField(name, value, &d.AggregateID)
	case "event_type":
		return decodeField(name, value, &d.EventType)
	case "type":
		return decodeField(name, value, &d.Type)
	case "version":
		if whole := exportedNumber.FindSubmatch(value); whole != nil {
			value = whole[1]
		}
		return decodeField(name, value, &d.Version)
	case "correlation_id":
		return decodeField(name, value, &d.CorrelationID)
	case "causation_id":
		return decodeField(name, value, &d.CausationID)
	case "data":
		d.Data = value
		return nil
	}
	return fmt.Errorf("unknown field %.100q", name)
}

func decodeField[T any](name string, value json.RawMessage, to *T) error {
	if err := storable.CheckJSONB(value); err != nil { // half of a character would become U+FFFD
		return fmt.Errorf("%s: %w", name, err)
	}
	err := json.Unmarshal(value, to)
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s cannot be a %s", name, e.Value)
	}
	return err
}
