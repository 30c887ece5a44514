package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Screen returns what standard output can show.
func (a *App) Screen() screen.Screen { return screen.Of(a.Stdout, a.Env) }

// Printf writes to standard output.
func (a *App) Printf(format string, args ...any) error {
	_, err := fmt.Fprintf(a.Stdout, format, args...)
	return OutputError(err)
}

// Warn writes a problem to standard error that does not end the command. The name of a log line,
// such as traces_incomplete, becomes words. A sentence stays as it is.
func (a *App) Warn(text string, err error) {
	if !strings.Contains(text, " ") {
		text = strings.ReplaceAll(text, "_", " ")
	}
	if err != nil {
		text += ": " + errtext.OneLine(err.Error())
	}
	fmt.Fprintf(a.Stderr, "outbox: %s\n", text)
}

// OutputError wraps an error of writing to standard output, except for [readerLeft].
func OutputError(err error) error {
	if err == nil || IsBrokenPipe(err) {
		return err
	}
	return fmt.Errorf("write to standard output: %w", err)
}

// IsBrokenPipe tells whether err only says that the reader of standard output went away, as head
// does. That is no failure. A command that fails because of it wraps the error.
func IsBrokenPipe(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !IsBrokenPipe(part) })
	}
	write, ok := err.(*fs.PathError) // a broken connection to the database has another type
	return ok && write.Path == os.Stdout.Name() && errors.Is(write.Err, syscall.EPIPE)
}

// WriteJSON writes v in several lines, for programs and people.
func WriteJSON(w io.Writer, v any) error {
	text, err := marshal(v)
	if err != nil {
		return err
	}
	return screen.WriteJSON(w, text)
}

func marshal(v any) ([]byte, error) {
	if own, ok := v.(json.Marshaler); ok {
		return own.MarshalJSON() // an encoder would refuse more than 10,000 levels
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return text.Bytes(), err
}
