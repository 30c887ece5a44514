package sink

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"
)

func TestFreshCredentials(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	a, err := Scheme{Options: []Option{PasswordFile}}.parse("x://app@host?password-file=" + file)
	if err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	a.Log = zerolog.New(&log)
	credentials := a.FreshCredentials()
	if a.Err() == nil {
		t.Error("a file that is missing at the start is no error")
	}
	for _, step := range [][2]string{{"one\n", "one"}, {"", "one"}, {"a\nb", "one"}, {"\ufefft wo\r\n", "t wo"}, {"\xff\xfe3", "t wo"}, {"four", "four"}} {
		if err := os.WriteFile(file, []byte(step[0]), 0o600); err != nil {
			t.Fatal(err)
		}
		if user, password := credentials(); user != "app" || password != step[1] {
			t.Errorf("after %q: %q, %q", step[0], user, password)
		}
	}
	if !strings.Contains(log.String(), "UTF-16") {
		t.Errorf("log: %s", &log)
	}
}

func TestInvalidPasswordFileIsRefused(t *testing.T) {
	t.Parallel()
	for content, want := range map[string]string{
		"# Redis\nsesame":  "not one line",
		"sesame\r\nsesame": "not one line",
		"sesame\xe9":       "not one line of UTF-8",
		"":                 "is empty",
		" \r\n\n":          "is empty",
		"\ufeff":           "is empty",
	} {
		a := withFiles(t, map[string]string{"password-file": content})
		a.Credentials()
		if err := a.Err(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%q: got %v, want %q without the content", content, err, want)
		}
	}
}
