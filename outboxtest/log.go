package outboxtest

import (
	"regexp"
	"strings"
	"testing"
)

// workerLog copies those lines of a worker's log to the test's log that concern the service's code:
// why events run alone, and which data gets lost.
type workerLog struct{ t testing.TB }

var concernsService = regexp.MustCompile(`"(sharing_off|batch_split|batches_off|envelope_members_ignored)`)

func (l workerLog) Write(line []byte) (int, error) {
	if concernsService.Match(line) {
		l.t.Logf("%s", strings.TrimSpace(string(line)))
	}
	return len(line), nil
}
