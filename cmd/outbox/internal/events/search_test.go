package events

import (
	"strings"
	"testing"
)

func TestSearchNotePrintsNoControlCharacters(t *testing.T) {
	t.Parallel()
	progress := searchProgress{NextCommand: "outbox events list --data 'a=\x1b[2J' --after 7"}
	if note := progress.note(new(int64(7))); strings.Contains(note, "\x1b") || !strings.HasSuffix(note, "--after 7") {
		t.Errorf("%q", note)
	}
}
