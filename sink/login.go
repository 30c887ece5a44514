package sink

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/secretfile"
)

// Credentials returns the user and password of the address. If the option password-file is set, the
// password is read from that file, which keeps it out of the process list.
func (a *Address) Credentials() (user, password string) {
	return a.FreshCredentials()()
}

// PasswordFile is the option that [Address.Credentials] reads.
var PasswordFile = Option{"password-file", "", "a file with the password"}

// TLSOptions are the options that [Address.TLS] reads.
var TLSOptions = []Option{
	{"ca-file", "", "a file with the certificates that may sign the server's; default: those of the system"},
	{"cert-file", "", "a file with the client's certificate"},
	{"key-file", "", "a file with the key of the client's certificate"},
}

// TLSFor returns [Address.TLS] if the address's scheme equals secure, such as "rediss". For any
// other scheme it returns nil, and [Address.Err] reports any use of the [TLSOptions]: the user
// expects encryption, but the password would be sent in clear text.
func (a *Address) TLSFor(secure string) *tls.Config {
	if a.Scheme == secure {
		return a.TLS()
	}
	if i := slices.IndexFunc(TLSOptions, func(o Option) bool { return a.options.Get(o.Name) != "" }); i >= 0 {
		a.errs = append(a.errs, fmt.Errorf("option %s needs TLS: begin the address with %s://", TLSOptions[i].Name, secure))
	}
	return nil
}

// TLS builds a TLS configuration from the [TLSOptions]. [Address.Err] reports invalid files.
func (a *Address) TLS() *tls.Config {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if file := a.Text("ca-file"); file != "" {
		cfg.RootCAs = x509.NewCertPool()
		a.errs = append(a.errs, addAuthorities(cfg.RootCAs, file))
	}
	cert := a.Text("cert-file")
	key := a.Text("key-file")
	if cert != "" || key != "" {
		pair, err := readKeyPair(cert, key)
		a.errs = append(a.errs, err)
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg
}

// FreshCredentials is like [Address.Credentials], but supports password rotation. Call the returned
// function for each new connection. It rereads the password file, and returns the last valid
// password if that fails.
func (a *Address) FreshCredentials() func() (user, password string) {
	user := a.User.Username()
	password := a.FreshSecret(PasswordFile.Name)
	if a.Text(PasswordFile.Name) == "" {
		password = func() string {
			text, _ := a.User.Password()
			return text
		}
	}
	return func() (string, string) { return user, password() }
}

// FreshSecret returns a function that rereads the file named by option at each call. The function
// returns "" if the option is not set, and the last valid secret while the file is missing or
// invalid.
func (a *Address) FreshSecret(option string) func() string {
	return reloading(a, func(a *Address) string { return a.readSecret(option) })
}

// FreshTLS is like [Address.TLSFor], but supports certificate rotation. Call the returned function
// for each new connection. It rereads the files, and returns the last valid configuration while
// they are invalid. FreshTLS returns nil if the address does not use TLS.
func (a *Address) FreshTLS(secure string) func() *tls.Config {
	if a.Scheme != secure {
		a.TLSFor(secure) // records an error if a TLS option is set
		return nil
	}
	config := reloading(a, (*Address).TLS)
	// Return a clone, because clients write the server name into the configuration.
	return func() *tls.Config { return config().Clone() }
}

// reloading calls read now, and returns a function that calls it again and returns the last valid
// result. Errors of the first read go to [Address.Err]. Later errors are only logged, because they
// can be transient: a certificate and its key are not replaced at the same moment.
func reloading[T any](a *Address, read func(*Address) T) func() T {
	var mu sync.Mutex
	var logged repeats.Log
	last := read(a)
	scratch := *a
	return func() T {
		mu.Lock()
		defer mu.Unlock()
		scratch.errs = nil
		value := read(&scratch)
		if err := scratch.Err(); err == nil {
			last = value
		} else if !logged.Lately(err.Error(), time.Now()) {
			a.Log.Warn().Stringer("address", a).Err(err).Msg("file_not_renewed")
		}
		return last
	}
}

// readSecret returns the content of the file named by option, or "" if the option is not set.
func (a *Address) readSecret(option string) string {
	file := a.Text(option)
	if file == "" {
		return ""
	}
	text, err := secretfile.Read(file)
	switch {
	case err != nil:
		a.errs = append(a.errs, fmt.Errorf("%s: %w", option, redact.FileError(err)))
	case strings.Contains(text, "\n"), !utf8.ValidString(text):
		a.errs = append(a.errs, fmt.Errorf("%s: the file is not one line of UTF-8: put only the password into it", option))
	case text == "":
		a.errs = append(a.errs, fmt.Errorf("%s: the file is empty: put the password into it, or leave the option out", option))
	}
	return text
}
