package nats

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	client "github.com/nats-io/nats.go"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// credsFile is like [client.UserCredentials], but accepts all text encodings and line endings that
// package input does.
func credsFile(name string) client.Option {
	return client.UserJWT(func() (string, error) {
		user, err := readCreds(name)
		if err != nil {
			return "", err
		}
		return user.UserJWT()
	}, func(nonce []byte) ([]byte, error) {
		user, err := readCreds(name)
		if err != nil {
			return nil, err
		}
		return user.SignatureCB(nonce)
	})
}

// readCreds loads a credentials file. It expands environment variables and ~ in name, as the NATS
// tools do.
func readCreds(name string) (user client.Options, err error) {
	name = os.ExpandEnv(name)
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(name, "~") {
		name = filepath.Join(home, name[1:])
	}
	text, err := input.ReadSetting(name)
	if err != nil {
		return user, fmt.Errorf("creds-file: %w", redact.FileError(err))
	}
	err = client.UserCredentialBytes(append(text, '\n'))(&user)
	return user, err
}
