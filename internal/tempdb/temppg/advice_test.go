package temppg

import (
	"strings"
	"testing"
)

func TestEveryFailureNamesAnotherWay(t *testing.T) {
	for name, fail := range map[string]func(*testing.T, *Options){
		"no programs": func(t *testing.T, _ *Options) {
			t.Setenv("PATH", t.TempDir())
			t.Setenv("OUTBOX_PG_VERSION", "99")
		},
		"an invalid version": func(t *testing.T, _ *Options) { t.Setenv("OUTBOX_PG_VERSION", "new") },
		"an empty folder":    func(t *testing.T, _ *Options) { t.Setenv("OUTBOX_PG_BINDIR", t.TempDir()) },
		"no folder for data": func(t *testing.T, o *Options) { o.Folder = t.TempDir() + "/missing" },
		"the server exits":   func(_ *testing.T, o *Options) { o.Settings = map[string]string{"port": "x"} },
	} {
		t.Run(name, func(t *testing.T) {
			o := Options{Instead: "pass --database-url", CacheInitdb: true}
			fail(t, &o)
			_, err := Start(t.Context(), o)
			const want = "; to use a running server instead, pass --database-url"
			if err == nil || !strings.HasSuffix(err.Error(), want) {
				t.Errorf("got %v, want an error that ends with %q", err, want)
			}
		})
	}
}

func TestWatchdogWithCRLF(t *testing.T) {
	original := watchdogScript
	defer func() { watchdogScript = original }()
	watchdogScript = strings.ReplaceAll(original, "\n", "\r\n")
	s, err := Start(t.Context(), Options{CacheInitdb: true})
	if err == nil {
		err = s.Stop()
	}
	if err != nil {
		t.Fatalf("got %v, want a server that starts and stops", err)
	}
}
