package outbox

import (
	"log/slog"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/logging"
)

// SlogLogger returns a logger for [Config.Log] that forwards every record to a log/slog handler:
//
//	outbox.Config{Log: outbox.SlogLogger(slog.Default().Handler())}
//
// Fields become attributes, in the same order. An error becomes the attribute "error", as text.
// The field "source" becomes "outbox_source", because log/slog reserves that key.
func SlogLogger(handler slog.Handler) zerolog.Logger {
	return zerolog.New(logging.SlogWriter{Handler: handler})
}
