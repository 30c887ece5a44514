package sink

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/secretfile"
)

// Credentials returns the user and password of the address. The option password-file names a file
// with the password, so that nobody sees it among the machine's processes.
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

// TLSFor returns [Address.TLS] if the address has the scheme secure, and else nil. With another
// scheme, [Address.Err] refuses the [TLSOptions]: the password would travel in clear text.
func (a *Address) TLSFor(secure string) *tls.Config {
	if a.Scheme == secure {
		return a.TLS()
	}
	if i := slices.IndexFunc(TLSOptions, func(o Option) bool { return a.options.Get(o.Name) != "" }); i >= 0 {
		a.errs = append(a.errs, fmt.Errorf("option %s needs TLS: begin the address with %s://", TLSOptions[i].Name, secure))
	}
	return nil
}

// TLS returns the configuration of an encrypted connection.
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

// FreshCredentials returns a function that gives [Address.Credentials] for each new connection. It
// reads the file again. While that fails, the last password holds.
func (a *Address) FreshCredentials() func() (user, password string) {
	user := a.User.Username()
	password := a.FreshSecret(PasswordFile.Name)
	if a.Text(PasswordFile.Name) == "" {
		password = func() string { text, _ := a.User.Password(); return text }
	}
	return func() (string, string) { return user, password() }
}

// FreshSecret returns a function that reads the file that an option names, or gives "" without the
// option. While the file is missing or empty, the last secret holds.
func (a *Address) FreshSecret(option string) func() string {
	return fresh(a, func(a *Address, last string) string { return cmp.Or(a.secret(option), last) })
}

// FreshTLS returns a function that gives [Address.TLSFor] for each new connection; nil: the address
// has no TLS. It reads the files again. While they are wrong, the last configuration holds.
func (a *Address) FreshTLS(secure string) func() *tls.Config {
	if a.Scheme != secure {
		a.TLSFor(secure) // refuses the options
		return nil
	}
	config := fresh(a, func(a *Address, _ *tls.Config) *tls.Config { return a.TLS() })
	return func() *tls.Config { return config().Clone() } // clients write the server's name into it
}

// fresh reads files now, and at each call of its result. Only the first errors go to [Address.Err].
// Later ones are logged: a certificate and its key are not replaced at the same moment.
func fresh[T any](a *Address, read func(a *Address, last T) T) func() T {
	var mu sync.Mutex
	var logged repeats.Log
	var last T
	last = read(a, last)
	again := *a
	again.Log = zerolog.Nop()
	return func() T {
		mu.Lock()
		defer mu.Unlock()
		again.errs = nil
		value := read(&again, last)
		if err := again.Err(); err == nil {
			last = value
		} else if !logged.Lately(err.Error(), time.Now()) {
			a.Log.Warn().Stringer("address", a).Err(err).Msg("file_not_renewed")
		}
		return last
	}
}

// secret returns the text in the file that an option names, or "" without the option.
func (a *Address) secret(option string) string {
	file := a.Text(option)
	if file == "" {
		return ""
	}
	text, err := secretfile.Read(file)
	switch {
	case err != nil:
		a.errs = append(a.errs, fmt.Errorf("%s: %w", option, redact.FileError(err)))
	case strings.Contains(text, "\n"), !utf8.ValidString(text):
		a.Log.Warn().Str("option", option).Str("file", file).Msg("password_file_doubtful: it is not one line of UTF-8, and all of it is sent")
	case text == "":
		a.Log.Warn().Str("option", option).Str("file", file).Msg("password_file_empty")
	}
	return text
}
