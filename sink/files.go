package sink

import (
	"errors"
	"net/http"
	"slices"

	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/internal/lib/signature"
)

// files are the SecretFiles and HeaderFiles of a [WebhookConfig].
type files struct {
	secrets []*secretfile.File[signature.Keys]
	headers map[string][]*secretfile.File[string]
}

func openFiles(cfg WebhookConfig) (files, error) {
	f := files{headers: make(map[string][]*secretfile.File[string])}
	var errs []error
	for _, name := range cfg.SecretFiles {
		file, err := secretfile.Open(name, parseSecrets, cfg.Log)
		f.secrets, errs = append(f.secrets, file), append(errs, err)
	}
	for header, names := range cfg.HeaderFiles {
		for _, name := range names {
			file, err := secretfile.Open(name, func(value string) (string, error) { return value, CheckHeader(header, value) }, cfg.Log)
			f.headers[header], errs = append(f.headers[header], file), append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return files{}, err
	}
	return f, nil
}

func parseSecrets(text string) (signature.Keys, error) {
	if text == "" { // requests would not be signed
		return nil, errors.New("the file holds no secret")
	}
	return signature.Parse([]string{text})
}

// keys returns the fixed keys, and those that the files have now.
func (f files) keys(fixed signature.Keys) signature.Keys {
	keys := slices.Clip(fixed)
	for _, file := range f.secrets {
		keys = append(keys, file.Value()...)
	}
	return keys
}

// header returns a copy of the fixed headers, with the values that the files have now.
func (f files) header(fixed http.Header) http.Header {
	header := fixed.Clone()
	for name, list := range f.headers {
		for _, file := range list {
			header.Add(name, file.Value())
		}
	}
	return header
}
