// Package logging forwards zerolog's records to log/slog, and provides the default logger.
package logging

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"time"

	"github.com/rs/zerolog"
)

// IsUnset reports whether log is the zero value, which zerolog.Nop() is not.
func IsUnset(log zerolog.Logger) bool { return reflect.ValueOf(log).IsZero() }

// Default logs warnings and errors to [slog.Default].
var Default = zerolog.New(SlogWriter{}).Level(zerolog.WarnLevel)

// OrDefault returns log or, if it is unset, [Default].
func OrDefault(log zerolog.Logger) zerolog.Logger {
	if IsUnset(log) {
		return Default
	}
	return log
}

// SlogWriter converts zerolog's output, one JSON object per line, into slog records. Without a
// Handler, each record goes to the logger that is slog's default at that time.
type SlogWriter struct{ Handler slog.Handler }

// Write implements io.Writer. zerolog itself calls WriteLevel instead.
func (w SlogWriter) Write(line []byte) (int, error) { return w.WriteLevel(zerolog.NoLevel, line) }

// WriteLevel forwards one line. If it returns an error, zerolog prints that to standard error.
func (w SlogWriter) WriteLevel(level zerolog.Level, line []byte) (int, error) {
	ctx := context.Background()
	handler := cmp.Or(w.Handler, slog.Default().Handler())
	if !handler.Enabled(ctx, slogLevel(level)) {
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
			record.AddAttrs(withoutBuiltInKeys(attr))
		}
	}
	return len(line), handler.Handle(ctx, record)
}

// withoutBuiltInKeys prefixes the keys that log/slog reserves. A service's ReplaceAttr function may
// rely on the types of their values, and it also gets the attributes inside groups.
func withoutBuiltInKeys(attr slog.Attr) slog.Attr {
	switch attr.Key {
	case slog.TimeKey, slog.LevelKey, slog.MessageKey, slog.SourceKey:
		attr.Key = "outbox_" + attr.Key
	}
	if attr.Value.Kind() == slog.KindGroup {
		members := attr.Value.Group()
		for i := range members {
			members[i] = withoutBuiltInKeys(members[i])
		}
	}
	return attr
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
