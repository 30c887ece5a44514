package main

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

	"github.com/google/uuid"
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

// batchPatience is how long the first line of a batch waits for others. Tests wait longer: a busy
// machine can take this long for the lines of one batch.
var batchPatience = 100 * time.Millisecond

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

// problems returns everything that is wrong with one message of a batch. name returns what the user
// calls a field.
func problems(fields []outbox.FieldError, index int, name func(field string) string) string {
	var texts []string
	for _, f := range fields {
		if f.Index == index {
			texts = append(texts, name(f.Field)+" "+f.Err.Error())
		}
	}
	return strings.Join(texts, "; ")
}

// description describes an event: by the fields of a line, or by flags.
type description struct {
	AggregateType string
	AggregateID   string
	EventType     string
	Type          string          // the same as EventType
	Data          json.RawMessage // raw, so that numbers keep every digit
	Version       *int
	CorrelationID string
	CausationID   string
}

// message returns the message, and what is wrong with the description. The outbox checks the rest.
func (d description) message(warn func(string)) (m outbox.Message, wrong []outbox.FieldError) {
	refuse := func(field, format string, args ...any) {
		wrong = append(wrong, outbox.FieldError{Field: field, Err: fmt.Errorf(format, args...)})
	}
	for _, name := range []*string{&d.AggregateType, &d.AggregateID, &d.EventType, &d.Type} {
		*name = string(input.Trim([]byte(*name)))
	}
	m = outbox.Message{AggregateType: d.AggregateType, EventType: d.EventType, Data: d.Data, CorrelationID: d.CorrelationID, CausationID: d.CausationID}
	if d.EventType == "" {
		m.EventType = d.Type
	} else if d.Type != "" && d.EventType != d.Type {
		refuse("event_type", "differs from type")
	}
	for _, field := range [][2]string{{"aggregate_type", m.AggregateType}, {"aggregate_id", d.AggregateID}, {"event_type", m.EventType}} {
		if field[1] == "" {
			refuse(field[0], "is missing")
		}
	}
	m.AggregateID, m.AggregateKey = idOrKey(d.AggregateID, warn)
	if d.Data == nil {
		refuse("data", "is missing (for an event without data, write null)")
	} else if err := input.CheckJSON(d.Data); err != nil {
		refuse("data", "is not JSON: %w", err)
	}
	if d.Version != nil {
		m.Version = *d.Version
		if m.Version < 1 {
			refuse("version", "%d is less than 1", m.Version)
		}
	} else if problem := wholeEnvelope(d.Data); problem != "" {
		refuse("data", "%s, or add a version if you mean it", problem)
	}
	return m, wrong
}

// idOrKey reads an aggregate id. A UUID in braces or without dashes stays a UUID for compatibility,
// although [event.AggregateID] hashes it as a key.
func idOrKey(text string, warn func(string)) (id uuid.UUID, key string) {
	if uuid.Validate(text) != nil { // Parse takes any two characters for braces
		return id, text
	}
	id = uuid.MustParse(text)
	if !strings.EqualFold(text, id.String()) {
		warn(fmt.Sprintf("the aggregate id %s is read as the UUID %s, but SQL and Go read this form as a key of another aggregate: "+
			"write the UUID with dashes, or for the key the result of events.aggregate_id", text, id))
	}
	return id, ""
}

// wholeEnvelope returns what is wrong with data that looks like a whole envelope, since publishing
// would put it into another one. A document can look like that by chance: a version skips this.
func wholeEnvelope(data []byte) string {
	_, err := event.ParseEnvelope(data)
	slip := event.Misspelt(data)
	var members map[string]json.RawMessage
	if err != nil && slip == "" || json.Unmarshal(data, &members) != nil {
		return ""
	}
	delete(members, "metadata")
	switch {
	case len(members) != 2:
		return ""
	case slip != "":
		return "seems to be a whole envelope (" + slip + `): give only what is in its "data"`
	}
	return `is a whole envelope: give only what is in its "data"`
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
