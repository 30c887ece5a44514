package sink

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// addAuthorities adds the certificates of the option ca-file to a pool.
func addAuthorities(pool *x509.CertPool, file string) error {
	text, err := readPEM("ca-file", file)
	if err != nil {
		return err
	}
	if ok := pool.AppendCertsFromPEM(text); !ok {
		return fmt.Errorf("ca-file: %s has no certificate", file)
	}
	return nil
}

// readKeyPair reads the files of the options cert-file and key-file.
func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	if certFile == "" || keyFile == "" {
		return tls.Certificate{}, errors.New("cert-file and key-file: give both; they can name the same file")
	}
	cert, certErr := readPEM("cert-file", certFile)
	key, keyErr := readPEM("key-file", keyFile)
	if err := errors.Join(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	switch {
	case err == nil:
		return pair, nil
	case bytes.Contains(key, []byte("ENCRYPTED")):
		return pair, errors.New("key-file: the key has a passphrase: remove that with `openssl pkey`")
	}
	return pair, fmt.Errorf("cert-file and key-file: %w", err)
}

// readPEM reads a PEM file and checks it for common mistakes. Errors begin with the option's name.
func readPEM(option, file string) ([]byte, error) {
	text, err := input.ReadSetting(file)
	switch {
	case errors.Is(err, input.ErrNUL):
		return nil, fmt.Errorf("%s: %s has a NUL byte, as in DER, or UTF-16 without a byte order mark: save it in PEM, as UTF-8", option, file)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", option, redact.FileError(err))
	case !bytes.Contains(text, []byte("-----BEGIN ")):
		return nil, fmt.Errorf("%s: %s has no certificate or key in PEM, which begins with -----BEGIN", option, file)
	case !bytes.Contains(text, []byte("-----\n")):
		return nil, fmt.Errorf("%s: %s has lost the line breaks of PEM", option, file)
	}
	return text, nil
}
