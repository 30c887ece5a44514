package sink

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

var withLogin = Scheme{Options: append([]Option{PasswordFile}, TLSOptions...)}

// withFiles returns an address whose options name files with the given contents.
func withFiles(t *testing.T, contents map[string]string) *Address {
	t.Helper()
	options := url.Values{}
	for option, content := range contents {
		options.Set(option, saved.File(t, content))
	}
	a, err := withLogin.parse("x://host?" + options.Encode())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestSecretsInEveryForm(t *testing.T) {
	t.Parallel()
	const secret = "whsec_c2VjcmV0"
	for name, form := range saved.Forms(secret + "\n") {
		file := saved.File(t, form)
		if token, err := TokenFile(file)(t.Context()); token != secret {
			t.Errorf("%s: token %q, %v", name, token, err)
		}
		if _, password := withFiles(t, map[string]string{"password-file": form}).Credentials(); password != secret {
			t.Errorf("%s: password %q", name, password)
		}
		w, err := NewWebhook(WebhookConfig{URL: "http://localhost", Source: "/shop", SecretFiles: []string{file}, HeaderFiles: map[string][]string{"Key": {file}}})
		if err != nil || len(w.keys.Now()) != 1 || w.files.header(http.Header{}).Get("Key") != secret {
			t.Errorf("%s: secret and header: %v", name, err)
		}
	}
	for name, form := range saved.UnreadableForms(secret + "\n") {
		file := saved.File(t, form.Content)
		errs := make(map[string]error)
		_, errs["token"] = TokenFile(file)(t.Context())
		_, errs["secret"] = NewWebhook(WebhookConfig{URL: "http://localhost", Source: "/shop", SecretFiles: []string{file}})
		_, errs["header"] = NewWebhook(WebhookConfig{URL: "http://localhost", Source: "/shop", HeaderFiles: map[string][]string{"Key": {file}}})
		_, errs["certificate"] = readPEM("ca-file", file)
		a := withFiles(t, map[string]string{"password-file": form.Content})
		a.Credentials()
		errs["password"] = a.Err()
		for kind, err := range errs {
			if !form.IsRefusedBy(err) {
				t.Errorf("%s, %s: %v", name, kind, err)
			}
		}
	}
	large := saved.File(t, strings.Repeat("a", input.MaxSetting+1))
	if _, err := TokenFile(large)(t.Context()); err == nil || !strings.Contains(err.Error(), "4 MiB") {
		t.Errorf("a large token: %v", err)
	}
}

func TestCertificatesInEveryForm(t *testing.T) {
	t.Parallel()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	block := func(kind string, content []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}))
	}
	cert := block("CERTIFICATE", der)
	for name, form := range saved.Forms(cert + "\ufeff" + cert + block("PRIVATE KEY", keyDER)) {
		a := withFiles(t, map[string]string{"ca-file": form, "cert-file": form, "key-file": form})
		if chain := a.TLS().Certificates[0].Certificate; len(chain) != 2 || a.Err() != nil {
			t.Errorf("%s: %d certificates, %v", name, len(chain), a.Err())
		}
	}
	for want, files := range map[string]map[string]string{
		"in PEM":      {"ca-file": string(der)},
		"line breaks": {"ca-file": strings.ReplaceAll(cert, "\n", `\n`)},
		"give both":   {"cert-file": cert},
		"passphrase":  {"cert-file": cert, "key-file": block("ENCRYPTED PRIVATE KEY", der)},
	} {
		a := withFiles(t, files)
		a.TLS()
		if a.Err() == nil || !strings.Contains(a.Err().Error(), want) {
			t.Errorf("got %v, want %q", a.Err(), want)
		}
	}
}

func TestAnswersInEveryForm(t *testing.T) {
	t.Parallel()
	for name, form := range saved.Forms(`{"message": "no café for s3cr3t"}` + "\n") {
		if got := extractReason([]byte(form), redact.Secrets{"s3cr3t"}); got != "no café for "+redact.Mark {
			t.Errorf("%s: %q", name, got)
		}
	}
	for name, form := range saved.UnreadableForms("no café for s3cr3t\n") {
		if strings.HasPrefix(form.Content, "no café") {
			continue // UTF-8 with a stray NUL keeps its message.
		}
		if got := extractReason([]byte(form.Content), redact.Secrets{"s3cr3t"}); got != "" {
			t.Errorf("%s: got %q, want nothing of a text in which the secret cannot be found", name, got)
		}
	}
}
