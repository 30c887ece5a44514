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
	for _, step := range [][2]string{{"one\n", "one"}, {"", "one"}, {"\ufefft wo\r\n", "t wo"}, {"\xff\xfe3", "t wo"}, {"four", "four"}} {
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

func TestDoubtfulPasswordIsSentAndLogged(t *testing.T) {
	t.Parallel()
	for _, content := range []string{"# Redis\nsesame", "caf\xe9"} {
		var log bytes.Buffer
		a := withFiles(t, map[string]string{"password-file": content})
		a.Log = zerolog.New(&log)
		if _, password := a.Credentials(); password != content || !strings.Contains(log.String(), "password_file_doubtful") {
			t.Errorf("%q: password %q, log %s", content, password, &log)
		}
	}
}
