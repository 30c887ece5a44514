package sink

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/secretfile"
)

// reservedHeaders are set by the sink or by net/http, and cannot be configured. With a fixed
// Idempotency-Key, a receiver would accept the first event and drop all others as duplicates.
var reservedHeaders = []string{
	"Connection", "Content-Length", "Content-Type", "Host", "Idempotency-Key",
	"Traceparent", "Tracestate", "Trailer", "Transfer-Encoding",
}

// headerName matches a valid header name (RFC 9110, section 5.6.2).
var headerName = regexp.MustCompile("^[A-Za-z0-9!#$%&'*+.^_`|~-]+$")

// CheckHeader returns an error if a header is not allowed in [WebhookConfig].Header, because it is
// malformed or the sink sets it. The error never quotes the value, which may be a secret.
func CheckHeader(name, value string) error {
	if !headerName.MatchString(name) {
		return errors.New("the name of a header must look like X-Api-Key")
	}
	name = http.CanonicalHeaderKey(name)
	switch {
	case slices.Contains(reservedHeaders, name), strings.HasPrefix(name, "Ce-"), strings.HasPrefix(name, "Webhook-"):
		return fmt.Errorf("%s is set by the sink itself", name)
	case strings.TrimSpace(value) == "":
		return fmt.Errorf("%s has no value", name)
	case strings.ContainsFunc(value, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }):
		return fmt.Errorf("the value of %s has a line break or another control character", name)
	}
	return nil
}

// checkedHeader returns a copy of given with canonical names, and an error that lists every invalid
// header.
func checkedHeader(given http.Header) (http.Header, error) {
	header := make(http.Header)
	var errs []error
	for name, values := range given {
		for _, value := range values {
			errs = append(errs, CheckHeader(name, value))
			header.Add(name, value)
		}
	}
	return header, errors.Join(errs...)
}

// headerFiles maps header names to the files that hold their values.
type headerFiles map[string][]*secretfile.File[string]

func openHeaderFiles(cfg WebhookConfig) (headerFiles, error) {
	files := make(headerFiles)
	var errs []error
	for header, names := range cfg.HeaderFiles {
		for _, name := range names {
			file, err := secretfile.Open(name, func(value string) (string, error) { return value, CheckHeader(header, value) }, cfg.Log)
			files[header] = append(files[header], file)
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return files, nil
}

// header returns a copy of fixed with the current values of the files added.
func (f headerFiles) header(fixed http.Header) http.Header {
	header := fixed.Clone()
	for name, list := range f {
		for _, file := range list {
			header.Add(name, file.Value())
		}
	}
	return header
}
