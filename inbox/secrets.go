package inbox

import (
	"errors"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/internal/lib/signature"
)

// secrets are the Secrets and SecretFiles of a [Config].
type secrets struct {
	fixed signature.Keys
	files []*secretfile.File[signature.Keys]
}

func openSecrets(cfg Config) (s secrets, err error) {
	if len(cfg.Secrets) > 0 {
		s.fixed, err = parseSecrets(strings.Join(cfg.Secrets, " "))
	}
	for _, name := range cfg.SecretFiles {
		file, fileErr := secretfile.Open(name, parseSecrets, cfg.Log)
		s.files, err = append(s.files, file), errors.Join(err, fileErr)
	}
	return s, err
}

// parseSecrets refuses an empty variable or file, which would open the inbox to everybody.
func parseSecrets(text string) (signature.Keys, error) {
	if strings.TrimSpace(text) == "" {
		return nil, errors.New("the secrets are empty")
	}
	return signature.Parse([]string{text})
}

// keys returns the keys that are valid now.
func (s secrets) keys() signature.Keys {
	keys := slices.Clip(s.fixed)
	for _, file := range s.files {
		keys = append(keys, file.Value()...)
	}
	return keys
}
