package main

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func passwordFile(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "operators")
	if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestConsoleCommand(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	outboxOn(t, db, "console", "--addr", "0.0.0.0:0").fails(t, cli.ExitUsage, "give --console-password-file")
	outboxOn(t, db, "console", "--console-password-file", passwordFile(t, "ana:short")).fails(t, cli.ExitUsage, "fewer than 8 characters")
	outboxOn(t, db, "console", "--console-password-file", passwordFile(t, "\n")).fails(t, cli.ExitUsage, "NAME:PASSWORD")
	outboxOn(t, db, "run", "--sink", "discard", "--console-password-file", "/nowhere").fails(t, cli.ExitUsage, "no such file")

	r := start(t, db, strings.NewReader(""), "console", "--addr", "127.0.0.1:0", "--console-label", "staging")
	text := r.stdout.waitFor(t, contains("the console is at http://"))
	address := regexp.MustCompile(`http://[^ ]+`).FindString(text)
	request, err := http.NewRequestWithContext(t.Context(), "GET", address, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != 200 || !strings.Contains(response.Header.Get("Content-Security-Policy"), "default-src 'none'") {
		t.Errorf("%d %v", response.StatusCode, response.Header)
	}
	r.stop()
	if code := r.ends(t); code != cli.ExitOK {
		t.Errorf("exit code %d: %s", code, r.stderr)
	}
}
