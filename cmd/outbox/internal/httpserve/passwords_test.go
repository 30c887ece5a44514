package httpserve

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

func (p Passwords) admits(name, password string) bool {
	r := &http.Request{Header: http.Header{}}
	r.SetBasicAuth(name, password)
	return p.allow(r)
}

func TestPeopleInEveryForm(t *testing.T) {
	t.Parallel()
	for name, form := range saved.Forms("# operators\nana : correct horse\nzoë:battery:staple\n") {
		p, err := ReadPasswords(saved.File(t, form))
		if len(p) != 2 || !p.admits("ana", "correct horse") || !p.admits("ana", " correct horse") || !p.admits("zoë", "battery:staple") {
			t.Errorf("%s: %d people, %v", name, len(p), err)
		}
	}
	for name, form := range saved.UnreadableForms("ana:correct horse\n") {
		if _, err := ReadPasswords(saved.File(t, form.Content)); !form.IsRefusedBy(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDoubtfulPasswordsAreRefused(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"ana:$apr1$sesame12$0123456789012345678901": "line 1 has a hash",
		"ana:sesame12\nana:sesame13":                "lines 1 and 2",
		"sesame12\nsesame13":                        "lines 1 and 2",
		"// the sesame team\nana:sesame12":          "line 1 has no colon",
		"ana:sesame12 # until May":                  "a comment",
		"ana:sesame12\xe9":                          "not UTF-8",
		"ana:  sesame":                              "fewer than 8",
		"ana=sesame12":                              "no colon",
		`ana:"sesame12"`:                            "quotes",
	} {
		p, err := parsePasswords([]byte(text))
		if said := fmt.Sprint(err); p != nil || !strings.Contains(said, want) || strings.Contains(said, "sesame") {
			t.Errorf("%q: got %s, want a refusal with %q", text, said, want)
		}
	}
}

func TestGeneratedPasswordsAreAccepted(t *testing.T) {
	t.Parallel()
	for _, password := range []string{`'k3Zp9xQ!r`, `"k3Zp"9xQ!r`, "ab#cd;e=f,g", "c2VzYW1lMTIzNDU2Nw=="} {
		p, err := parsePasswords([]byte("# \xe9quipe\nana:" + password))
		if !p.admits("ana", password) {
			t.Errorf("%s: got no login and the error %v, want a login", password, err)
		}
	}
}

func FuzzPeople(f *testing.F) {
	f.Add([]byte("# a\nana: correct horse\n0123456789"))
	f.Fuzz(func(t *testing.T, text []byte) {
		p, err := parsePasswords(text)
		if err == nil && len(p) == 0 {
			t.Error("the console would have no password")
		}
		for name := range p {
			if p.admits(name, "") {
				t.Errorf("%q needs no password", name)
			}
		}
	})
}

func passwordFile(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "operators")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
