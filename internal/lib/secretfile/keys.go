package secretfile

import (
	"errors"
	"slices"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/signature"
)

// Keys combines fixed webhook signing secrets with secrets that are reloaded from files.
type Keys struct {
	fixed signature.Keys
	files []*File[signature.Keys]
}

// OpenKeys parses secrets and opens files. The error joins all problems that it finds.
func OpenKeys(secrets, files []string, log zerolog.Logger) (k Keys, err error) {
	k.fixed, err = signature.Parse(secrets)
	for _, name := range files {
		file, fileErr := Open(name, parseKeys, log)
		k.files = append(k.files, file)
		err = errors.Join(err, fileErr)
	}
	return k, err
}

// parseKeys rejects an empty file. Without keys, a sink would stop signing and an inbox would
// accept every request.
func parseKeys(text string) (signature.Keys, error) {
	if text == "" {
		return nil, errors.New("the file holds no secret")
	}
	return signature.Parse([]string{text})
}

// Now rereads the files, and returns all current keys.
func (k Keys) Now() signature.Keys {
	keys := slices.Clip(k.fixed)
	for _, file := range k.files {
		keys = append(keys, file.Value()...)
	}
	return keys
}
