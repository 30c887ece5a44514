package cli

import (
	"errors"
	"strings"
	"testing"
)

func TestWarnPrintsNoControlCodes(t *testing.T) {
	t.Parallel()
	var stderr strings.Builder
	app := &App{Stderr: &stderr}
	app.Warn("waiting for \x1b[2J", errors.New("held by\n\u009b31m"))
	const want = "outbox: waiting for  [2J: held by;  31m\n"
	if stderr.String() != want {
		t.Errorf("got %q, want %q", &stderr, want)
	}
}
