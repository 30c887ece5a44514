package temppg

import (
	"strings"
	"testing"
)

func TestConfSettingsWinOverDefaultsAndAreQuoted(t *testing.T) {
	t.Parallel()
	conf := Options{Settings: map[string]string{
		"shared_buffers": "8MB", "log_line_prefix": `it's \n %m`, "my.own": "",
	}}.conf()
	for _, want := range []string{
		"shared_buffers = '8MB'\n", `log_line_prefix = 'it''s \\n %m'` + "\n", "my.own = ''\n", "max_connections = '200'\n", "fsync = 'off'\n",
	} {
		if !strings.Contains(conf, want) {
			t.Errorf("no %q in\n%s", want, conf)
		}
	}
	if n := strings.Count(conf, "shared_buffers"); n != 1 {
		t.Errorf("shared_buffers is there %d times", n)
	}
}
