package console

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/backlogs"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// These pages refresh every five seconds, so 5,750 bytes make 3 GB a month.
func TestRefreshDownloadsOnlyChanges(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, state := range backlogs.All {
		t.Run(state.Name, func(t *testing.T) {
			db := state.Load(t, 20, 600)
			db.Exec(t, `INSERT INTO events.outbox_minute
				SELECT date_trunc('minute', now()) - i * interval '1 minute', gen_random_uuid(), jsonb_build_object('published', i)
				FROM generate_series(0, 59) i`)
			pool, meter := backlogs.MeteredPool(t, db)
			c, err := New(Config{DB: pool})
			if err != nil {
				t.Fatal(err)
			}
			subscriber := "s1"
			if state.Group != "" {
				subscriber = state.Group + "/s1"
			}
			for _, page := range []string{"", subscriberLink(subscriber), "event?id=590"} {
				for range 2 {
					c.overview.expire()
					meter.Reset()
					request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+page, nil)
					// ServeHTTP would add a diagnosis whenever the machine is slow.
					err := c.showPage(httptest.NewRecorder(), request, request.URL.Path[1:])
					if err != nil {
						t.Fatalf("/%s: %v", page, err)
					}
				}
				got := meter.Read()
				t.Logf("/%s: %+v", page, got.Total())
				if got.Total().Bytes > 5750 {
					t.Errorf("/%s: want at most 5,750 bytes, got\n%s", page, got)
				}
			}
		})
	}
}
