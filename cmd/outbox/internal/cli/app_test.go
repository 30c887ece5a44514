package cli

import (
	"io"
	"strings"
	"testing"
)

func TestAsk(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]bool{"y\n": true, "YES\n": true, " yes \n": true, "n\n": false, "\n": false, "": false, "yesterday\n": false} {
		var question strings.Builder
		app := &App{Stdin: strings.NewReader(answer), Stdout: io.Discard, Stderr: &question}
		if got, err := app.Confirm(t.Context(), "Retry 3 dead letters?"); err != nil || got != want {
			t.Errorf("%q: %v, %v", answer, got, err)
		}
		if question.String() != "Retry 3 dead letters? [y/N] " {
			t.Errorf("asked %q", question.String())
		}
	}
}

func TestWarnKeepsNames(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	app := &App{Stderr: &text}
	app.Warn("no worker of database st_db", nil)
	app.Warn("traces_incomplete", nil)
	if got := text.String(); got != "outbox: no worker of database st_db\noutbox: traces incomplete\n" {
		t.Error(got)
	}
}
