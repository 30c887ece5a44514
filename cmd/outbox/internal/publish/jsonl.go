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

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/publish/validate"
)

const (
	// A batch ends when it reaches either of these limits.
	batchLines = 500
	batchBytes = 8 << 20
	// maxLineBytes is the longest line, in bytes. The data of an event can have 256 MiB.
	maxLineBytes = 1<<28 + 1<<16
)

// batchTimeout is how long the first line of a batch waits for more lines from a pipe.
const batchTimeout = 100 * time.Millisecond

// batchReader reads JSON lines and groups them into batches, one per transaction.
type batchReader struct {
	lines  <-chan line
	isFile bool // All lines of a file are available, so batchTimeout does not apply.
}

// line is one line that is not blank, or the error that ended reading.
type line struct {
	input.Line
	err error
}

// newBatchReader starts a goroutine that reads r. It exits at the end of r or when ctx is
// cancelled, but cannot interrupt a blocked read.
func newBatchReader(ctx context.Context, r io.Reader) batchReader {
	seeker, isFile := r.(io.Seeker)
	if isFile {
		_, err := seeker.Seek(0, io.SeekCurrent) // Seek fails for a pipe.
		isFile = err == nil
	}
	lines := make(chan line) // unbuffered, because a line can be huge
	go func() {
		defer close(lines)
		for l, err := range input.JSONLines(r, maxLineBytes) {
			select {
			case lines <- line{l, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return batchReader{lines, isFile}
}

// batch holds the messages of one transaction, and their line numbers.
type batch struct {
	messages    []outbox.Message
	lineNumbers []int
	bytes       int
}

// next returns the next batch, which is empty at the end of the input.
func (b batchReader) next(ctx context.Context) (*batch, error) {
	batch := &batch{}
	var timeout <-chan time.Time
	for len(batch.messages) < batchLines && batch.bytes < batchBytes {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-timeout:
			return batch, nil
		case l, more := <-b.lines:
			if !more || l.err != nil {
				return batch, l.err
			}
			m, err := parseLine(l.Text)
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", l.Number, err)
			}
			batch.messages = append(batch.messages, m)
			batch.lineNumbers = append(batch.lineNumbers, l.Number)
			batch.bytes += len(l.Text)
			if timeout == nil && !b.isFile {
				timeout = time.After(batchTimeout)
			}
		}
	}
	return batch, nil
}

func (b *batch) lastLine() int { return b.lineNumbers[len(b.lineNumbers)-1] }

// errUnconfirmed means that a batch may or may not have been committed.
var errUnconfirmed = errors.New("the server did not confirm")

// wrapError adds line numbers to an error from publishing the batch.
func (b *batch) wrapError(err error) error {
	if invalid, ok := errors.AsType[*outbox.InvalidMessageError](err); ok {
		first := invalid.Fields[0].Index
		return fmt.Errorf("line %d: %s",
			b.lineNumbers[first], fieldErrorsText(invalid.Fields, first, func(field string) string { return field }))
	}
	if errtext.MayHaveCommitted(err) {
		return fmt.Errorf("%w lines %d to %d: check whether they were published before you repeat them: %w",
			errUnconfirmed, b.lineNumbers[0], b.lastLine(), err)
	}
	return fmt.Errorf("lines %d to %d: %w", b.lineNumbers[0], b.lastLine(), err)
}

// parseLine returns the message of one line.
func parseLine(text []byte) (outbox.Message, error) {
	if err := checkLine(text); err != nil {
		return outbox.Message{}, err
	}
	var d eventInput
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
	m, invalid := d.message()
	if len(invalid) > 0 {
		return m, errors.New(fieldErrorsText(invalid, 0, func(field string) string { return field }))
	}
	return m, nil
}

// checkLine rejects a line that is not exactly one JSON object.
func checkLine(text []byte) error {
	switch {
	case text[0] == '[':
		return errors.New("is not a JSON object: `jq -c '.[]'` turns an array into lines")
	case text[0] != '{':
		return errors.New("is not a JSON object")
	case len(text) == 1:
		return errors.New("is not JSON: `jq -c .` puts each object on one line")
	}
	err := input.CheckJSON(text)
	switch {
	case err == nil:
		return nil
	case bytes.ContainsRune(text, '\r'):
		return fmt.Errorf("is not JSON: %w (a CR alone does not end a line: save the file with LF or CRLF)", err)
	}
	return fmt.Errorf("is not JSON: %w", err)
}

// exportedNumber matches an integer as table exports write it, such as 2.0 or "2".
var exportedNumber = regexp.MustCompile(`^"?([1-9]\d*)(?:\.0)?"?$`)

// set reads one field of a line.
func (d *eventInput) set(name string, value json.RawMessage) error {
	switch name {
	case "aggregate_type":
		return decodeField(name, value, &d.AggregateType)
	case "aggregate_id":
		if len(bytes.Trim(value, "-0123456789")) == 0 { // a whole number
			d.AggregateID = string(value)
			return nil
		}
		if value[0] == '-' || '0' <= value[0] && value[0] <= '9' {
			return fmt.Errorf("aggregate_id %.40s is ambiguous: write a whole number such as 17, or put it in quotes",
				value)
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
	case "attributes":
		d.Attributes = outbox.Attributes(value)
		return nil
	case "lock_aggregate":
		return decodeField(name, value, &d.LockAggregate)
	case "data":
		d.Data = value
		return nil
	}
	return fmt.Errorf("unknown field %q", sanitise.FieldName(name))
}

func decodeField[T any](name string, value json.RawMessage, to *T) error {
	if err := validate.JSONB(value); err != nil { // An unpaired surrogate would become U+FFFD.
		return fmt.Errorf("%s: %w", name, err)
	}
	err := json.Unmarshal(value, to)
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s cannot be a %s", name, e.Value)
	}
	return err
}
