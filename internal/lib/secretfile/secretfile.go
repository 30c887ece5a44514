// Package secretfile reads secrets from files, and picks up changes without a restart.
package secretfile

import (
	"os"
	"sync"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// Read returns a file's text as [input.ReadSetting] does.
func Read(name string) (string, error) {
	text, err := input.ReadSetting(name)
	return string(text), err
}

// Regular reports whether name is a regular file. Unlike a pipe, it can be read more than once.
func Regular(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// File holds the parsed content of a file that may change. It is safe for concurrent use.
type File[T any] struct {
	name    string
	regular bool
	parse   func(text string) (T, error)
	log     zerolog.Logger

	mu     sync.Mutex
	value  T    // the last valid value
	broken bool // true if the last read failed
}

// Open reads a file for the first time. The errors of parse must not quote the text.
func Open[T any](name string, parse func(text string) (T, error), log zerolog.Logger) (*File[T], error) {
	f := &File[T]{name: name, regular: Regular(name), parse: parse, log: log}
	return f, f.read()
}

// Value returns the current value. It rereads a regular file on every call, because modification
// times are too coarse to show every change. While the file is missing or invalid, Value returns
// the last valid value, and logs one warning.
func (f *File[T]) Value() T {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.regular {
		err := f.read()
		if err != nil && !f.broken {
			f.log.Warn().Str("file", f.name).Err(err).Msg("secret_file_unusable: its last valid content stays in use")
		}
		f.broken = err != nil
	}
	return f.value
}

func (f *File[T]) read() error {
	text, err := Read(f.name)
	if err != nil {
		return redact.FileError(err)
	}
	value, err := f.parse(text)
	if err == nil {
		f.value = value
	}
	return err
}
