package cli

import (
	"strings"
	"testing"
	"time"
)

func TestConsoleLogNamesTheZone(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	log := NewLogger(&out, "info", "console")
	log.Info().Msg("stopped")
	zone, _ := time.Now().Zone()
	if !strings.HasSuffix(out.String(), " "+zone+" INF stopped\n") {
		t.Errorf("%q does not name the zone %s", out.String(), zone)
	}
}
