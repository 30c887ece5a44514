package secretfile

import (
	"errors"
	"slices"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/signature"
)

// Keys are the secrets that sign webhooks: fixed ones, and those of files.
type Keys struct {
	fixed signature.Keys
	files []*File[signature.Keys]
}

// OpenKeys returns the keys, or everything that is wrong with the secrets and the files.
func OpenKeys(secrets, files []string, log zerolog.Logger) (k Keys, err error) {
	k.fixed, err = signature.Parse(secrets)
	for _, name := range files {
		file, fileErr := Open(name, parseKeys, log)
		k.files = append(k.files, file)
		err = errors.Join(err, fileErr)
	}
	return k, err
}

// parseKeys refuses an empty file: a sink would not sign, and an inbox would take every request.
func parseKeys(text string) (signature.Keys, error) {
	if text == "" {
		return nil, errors.New("the file holds no secret")
	}
	return signature.Parse([]string{text})
}

// Now returns the keys that are valid now.
func (k Keys) Now() signature.Keys {
	keys := slices.Clip(k.fixed)
	for _, file := range k.files {
		keys = append(keys, file.Value()...)
	}
	return keys
}
