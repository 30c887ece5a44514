package httpserve

import (
	"testing"
)

func TestAdminAddress(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		"": "", ":9090": "127.0.0.1:9090", "0.0.0.0:9090": "0.0.0.0:9090", "[::]:80": "[::]:80", "localhost:http": "localhost:http", "db:0": "db:0",
	} {
		if got, err := ParseAddress(given); err != nil || got != want {
			t.Errorf("%q is %q (%v), want %q", given, got, err, want)
		}
	}
}
