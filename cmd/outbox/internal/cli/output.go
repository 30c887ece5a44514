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
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Screen returns the size and colour support of standard output.
func (a *App) Screen() screen.Screen { return screen.Of(a.Stdout, a.Env) }

// Printf writes to standard output.
func (a *App) Printf(format string, args ...any) error {
	_, err := fmt.Fprintf(a.Stdout, format, args...)
	return OutputError(err)
}

// Warn prints a warning to standard error, followed by err unless that is nil. If text is a log
// event name, such as traces_incomplete, its underscores become spaces. So do all control codes.
func (a *App) Warn(text string, err error) {
	if !strings.Contains(text, " ") {
		text = strings.ReplaceAll(text, "_", " ")
	}
	if err != nil {
		text += ": " + errtext.OneLine(err.Error())
	}
	fmt.Fprintf(a.Stderr, "outbox: %s\n", words.Clean(text))
}

// OutputError wraps an error from writing to standard output. It returns nil and broken pipes
// unchanged, so that [IsBrokenPipe] still recognises them.
func OutputError(err error) error {
	if err == nil || IsBrokenPipe(err) {
		return err
	}
	return fmt.Errorf("write to standard output: %w", err)
}

// IsBrokenPipe reports whether err means only that the reader of standard output has exited, as in
// `outbox tail | head`. Most commands then exit silently. To report the broken pipe as a failure, a
// command wraps err with fmt.Errorf, which makes IsBrokenPipe return false.
func IsBrokenPipe(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !IsBrokenPipe(part) })
	}
	write, ok := err.(*fs.PathError) // A broken database connection has another error type.
	return ok && write.Path == os.Stdout.Name() && errors.Is(write.Err, syscall.EPIPE)
}

// WriteJSON writes v as indented JSON.
func WriteJSON(w io.Writer, v any) error {
	text, err := marshal(v)
	if err != nil {
		return err
	}
	return screen.WriteJSON(w, text)
}

func marshal(v any) ([]byte, error) {
	if marshaler, ok := v.(json.Marshaler); ok {
		// Bypass json.Encoder, which rejects more than 10,000 nesting levels.
		return marshaler.MarshalJSON()
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return text.Bytes(), err
}
