package outbox

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/rs/zerolog"
)

// SlogLogger returns a logger for [Config.Log] that forwards every record to a log/slog handler:
//
//	outbox.Config{Log: outbox.SlogLogger(slog.Default().Handler())}
//
// Fields become attributes, in the same order. An error becomes the attribute "error", as text.
func SlogLogger(handler slog.Handler) zerolog.Logger { return zerolog.New(slogWriter{handler}) }

// slogWriter converts zerolog's output, one JSON object per line, into slog records.
type slogWriter struct{ handler slog.Handler }

// Write implements io.Writer. zerolog itself calls WriteLevel instead.
func (w slogWriter) Write(line []byte) (int, error) { return w.WriteLevel(zerolog.NoLevel, line) }

// WriteLevel forwards one line. If it returns an error, zerolog prints that to standard error.
func (w slogWriter) WriteLevel(level zerolog.Level, line []byte) (int, error) {
	ctx := context.Background()
	if !w.handler.Enabled(ctx, slogLevel(level)) {
		return len(line), nil
	}
	fields := json.NewDecoder(bytes.NewReader(line))
	fields.UseNumber()
	attrs, err := slogAttrs(fields)
	if err != nil {
		return 0, fmt.Errorf("read a line of the log: %w", err)
	}

	record := slog.NewRecord(time.Now(), slogLevel(level), "", 0)
	for _, attr := range attrs {
		switch attr.Key {
		case zerolog.MessageFieldName:
			record.Message = attr.Value.String()
		case zerolog.LevelFieldName, zerolog.TimestampFieldName: // already part of the record
		default:
			record.AddAttrs(attr)
		}
	}
	return len(line), w.handler.Handle(ctx, record)
}

// slogLevel converts a zerolog level. Levels are 1 apart in zerolog, and 4 apart in log/slog.
func slogLevel(level zerolog.Level) slog.Level {
	if level == zerolog.NoLevel {
		return slog.LevelInfo
	}
	return slog.LevelInfo + 4*slog.Level(level-zerolog.InfoLevel)
}

// slogAttrs reads the members of a JSON object in order.
func slogAttrs(object *json.Decoder) (attrs []slog.Attr, err error) {
	if _, err := object.Token(); err != nil { // the opening brace
		return nil, err
	}
	for object.More() {
		name, err := object.Token()
		if err != nil {
			return nil, err
		}
		var value json.RawMessage
		if err := object.Decode(&value); err != nil {
			return nil, err
		}
		attr := slog.Attr{Key: name.(string)}
		attr.Value, err = slogValue(value)
		if err != nil {
			return nil, err
		}
		attrs = append(attrs, attr)
	}
	_, err = object.Token() // the closing brace
	return attrs, err
}

func slogValue(text json.RawMessage) (slog.Value, error) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if text[0] == '{' {
		attrs, err := slogAttrs(decoder)
		return slog.GroupValue(attrs...), err
	}
	var value any
	if err := decoder.Decode(&value); err != nil {
		return slog.Value{}, err
	}
	if number, ok := value.(json.Number); ok {
		if i, err := number.Int64(); err == nil {
			return slog.Int64Value(i), nil
		}
		f, err := number.Float64()
		return slog.Float64Value(f), err
	}
	return slog.AnyValue(value), nil
}
