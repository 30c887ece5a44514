package outbox

import (
	"strings"
	"testing"
)

func TestDeprecatedLaneCap(t *testing.T) {
	t.Parallel()
	if got := (Config{LaneCap: 100}).poller().LaneCap; got != 100 {
		t.Errorf("the poller gets %d, want 100", got)
	}
	_, err := NewWorker(Config{DatabaseURL: "postgres://localhost/billing", LaneCap: -1})
	if err == nil || !strings.Contains(err.Error(), "LaneCap") {
		t.Errorf("a negative number: %v", err)
	}
}
