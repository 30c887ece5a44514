package pgsession_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestPasswordFileInEveryForm(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	for name, form := range saved.Forms("db.test:*:*:app:sésame\nother.test:*:*:app:wrong\n") {
		file := saved.File(t, form)
		for address, variable := range map[string]string{
			"postgres://app@db.test/shop":                                  file,
			"postgres://app@db.test/shop?passfile=" + url.PathEscape(file): "",
			"host=db.test user=app passfile='" + file + "'":                "",
		} {
			t.Setenv("PGPASSFILE", variable)
			if config, err := pgsession.ParseAddress(address); err != nil || config.ConnConfig.Password != "sésame" {
				t.Errorf("%s, %s: not the file's password: %v", name, address, err)
			}
		}
	}
}

func TestUnreadablePasswordFileIsRefused(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	forms := saved.UnreadableForms("db.test:*:*:app:sesame\n")
	delete(forms, "UTF-16 appended to UTF-8") // pgx finds the password in the first half.
	for name, form := range forms {
		_, err := pgsession.ParseAddress("host=db.test user=app passfile=" + saved.File(t, form.Content))
		if !form.IsRefusedBy(err) || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFilesOfPgxWorkOrAreNamed(t *testing.T) {
	t.Parallel()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, _ := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	cert := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	files := map[string]string{
		"servicefile": "[shop]\nhost=db.test\n", "sslrootcert": cert, "sslcert": cert,
		"sslkey": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})),
	}
	address := "service=shop sslmode=verify-full"
	for option, text := range files {
		address += " " + option + "=" + saved.File(t, text)
	}
	for option, text := range files {
		forms := saved.Forms(text)
		for _, name := range []string{"UTF-16LE without a mark", "UTF-16BE without a mark", "UTF-32LE"} {
			forms[name] = saved.UnreadableForms(text)[name].Content
		}
		for name, form := range forms {
			file := saved.File(t, form)
			config, err := pgsession.ParseAddress(address + " " + option + "=" + file)
			if err == nil && config.ConnConfig.Host != "db.test" || err != nil && !strings.Contains(err.Error(), fmt.Sprintf("%s %q", option, file)) {
				t.Errorf("%s, %s: %v", option, name, err)
			}
		}
	}
}

// Without the limit, pgx would read a huge file into memory for every connection.
func TestFilesOfPgxHaveALimit(t *testing.T) {
	t.Parallel()
	large := saved.File(t, strings.Repeat("\n", input.MaxSetting+1))
	for _, option := range []string{"passfile", "servicefile", "sslrootcert", "sslcert", "sslkey"} {
		_, err := pgsession.ParseAddress("host=db.test " + option + "=" + large)
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%s %q is larger than the limit of 4 MiB", option, large)) {
			t.Errorf("%s: %v", option, err)
		}
	}
}

// The test uses a fake device, because a real endless one would exhaust the memory if the check
// broke.
func TestFilesOfPgxAreNoDevices(t *testing.T) {
	t.Parallel()
	device, err := fstest.MapFS{"zero": {Mode: os.ModeDevice | os.ModeCharDevice}}.Stat("zero")
	if err != nil {
		t.Fatal(err)
	}
	err = pgsession.CheckFileSize(device)
	if err == nil || !strings.Contains(err.Error(), "is a device") {
		t.Errorf("a device: %v", err)
	}
	_, err = pgsession.ParseAddress("host=db.test passfile=" + os.DevNull)
	if err != nil {
		t.Errorf("the null device: %v", err)
	}
}
