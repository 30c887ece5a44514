package cli

import (
	"io"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// The settings of zerolog hold for the whole program. Its own default cuts times to seconds.
func init() {
	zerolog.ErrorMarshalFunc = func(err error) any {
		if err == nil {
			return nil // leaves out the field
		}
		return errtext.Line(err)
	}
	zerolog.TimeFieldFormat = time.RFC3339Nano
	zerolog.TimestampFunc = func() time.Time { return time.Now().UTC() }
}

// NewLogger returns a logger that writes JSON, or lines for people. The format "auto" chooses by
// whether w is a terminal.
func NewLogger(w io.Writer, level, format string) zerolog.Logger {
	parsed, _ := zerolog.ParseLevel(level) // --log-level takes zerolog's words only
	terminal := screen.IsTerminal(w)
	if format == "console" || format == "auto" && terminal {
		w = zerolog.ConsoleWriter{Out: w, NoColor: !terminal, TimeFormat: "15:04:05.000"}
	}
	return zerolog.New(w).Level(parsed).With().Timestamp().Logger()
}
