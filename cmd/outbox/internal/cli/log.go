package cli

import (
	"io"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// These zerolog settings are global. The default time format would truncate to seconds.
func init() {
	zerolog.ErrorMarshalFunc = func(err error) any {
		if err == nil {
			return nil // This omits the field.
		}
		return errtext.Line(err)
	}
	zerolog.TimeFieldFormat = time.RFC3339Nano
	zerolog.TimestampFunc = func() time.Time { return time.Now().UTC() }
}

// NewLogger returns a logger with the format "json" or "console". The format "auto" means console
// if w is a terminal, and JSON otherwise.
func NewLogger(w io.Writer, level, format string) zerolog.Logger {
	parsed, _ := zerolog.ParseLevel(level) // The flag has validated level.
	terminal := screen.IsTerminal(w)
	if format == "console" || format == "auto" && terminal {
		w = zerolog.ConsoleWriter{Out: w, NoColor: !terminal, TimeFormat: "15:04:05.000 MST"}
	}
	return zerolog.New(w).Level(parsed).With().Timestamp().Logger()
}
