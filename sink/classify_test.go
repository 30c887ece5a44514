package sink

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
)

func TestPermanent(t *testing.T) {
	t.Parallel()

	t.Run("is what the configuration says, and nothing else", func(t *testing.T) {
		t.Parallel()
		for name, tt := range map[string]struct {
			permanent []int
			want      map[int]dispatch.Kind
		}{
			"others": {[]int{400, 404}, map[int]dispatch.Kind{400: dispatch.Dead, 404: dispatch.Dead, 410: dispatch.Retry, 422: dispatch.Retry}},
			"none":   {[]int{}, map[int]dispatch.Kind{400: dispatch.Retry, 410: dispatch.Retry}},
		} {
			for status, want := range tt.want {
				server := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
				got := outcome(t.Context(), t, newWebhook(t, WebhookConfig{URL: server.URL, Permanent: tt.permanent}), newEvent(1))
				if got.Kind != want {
					t.Errorf("%s: %d is %s, want %s", name, status, got.Kind, want)
				}
			}
		}
	})

	t.Run("can only be what speaks of the event", func(t *testing.T) {
		t.Parallel()
		var can []int
		for status := range 1000 {
			if CheckPermanent(status) == nil {
				can = append(can, status)
			}
		}
		if len(can) != 95 || can[0] != 400 || can[94] != 499 {
			t.Errorf("%v", can)
		}
		for _, status := range []int{-1, 101, 200, 301, 401, 407, 408, 425, 429, 500, 503} {
			if CheckPermanent(status) == nil {
				t.Errorf("%d can", status)
			}
		}
	})
}

func TestAdvice(t *testing.T) {
	t.Parallel()
	now := time.Date(2025, 3, 9, 12, 0, 0, 0, time.UTC)
	const noSecret = "; check whether the receiver wants a signature: no webhook secret is set"
	for _, tt := range []struct {
		name, user string
		secret     string
		token, key bool
		status     int
		date       time.Duration // how far the receiver's clock is ahead
		want       string
	}{
		{name: "signed", secret: oldSecret, status: 401, want: "; check the webhook secret"},
		{name: "with a password", user: "ann:s3cret@", status: 403, want: "; check the user and password in the address"},
		{name: "both", user: "ann:s3cret@", secret: oldSecret, status: 401, want: "; check the webhook secret, and the user and password in the address"},
		{name: "with a token", token: true, status: 401, want: "; check the bearer token"},
		{name: "with a gateway's key", secret: oldSecret, key: true, status: 403, want: "; check the webhook secret, and the additional headers"},
		{name: "with nothing", status: 401, want: noSecret},
		{name: "clocks that differ by less than a minute", status: 401, date: 59 * time.Second, want: noSecret},
		{
			name: "a clock that is behind", secret: oldSecret, status: 401, date: 10 * time.Minute,
			want: "; the clocks differ: this machine's is about 10 min behind the receiver's; check the webhook secret",
		},
		{
			name: "a clock that is ahead", secret: oldSecret, status: 400, date: -time.Minute,
			want: "; the clocks differ: this machine's is about 1 min ahead of the receiver's",
		},
		{name: "a route that is missing", status: 404, want: "; check the path of the address, and the receiver's routes"},
		{name: "a route for other methods", status: 405, want: "; check the path of the address, and the receiver's routes"},
		{name: "a proxy", status: 407, want: "; check the user and password in HTTP_PROXY or HTTPS_PROXY"},
		{name: "an event that is refused", secret: oldSecret, status: 422, date: time.Hour},
		{name: "a fault of the receiver", secret: oldSecret, status: 500, date: time.Hour},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			cfg := WebhookConfig{URL: "http://" + tt.user + "example.com/hooks", Secrets: []string{tt.secret}}
			if tt.token {
				cfg.Token = TokenFile("/run/secrets/token")
			}
			if tt.key {
				cfg.Header = http.Header{"X-Api-Key": {"s3cret"}}
			}
			w := newWebhook(t, cfg)
			header := http.Header{"Date": {now.Add(tt.date).Format(http.TimeFormat)}}
			err := w.classify(response{status: tt.status, header: header, reason: "no."}, now)
			if err == nil {
				t.Fatal("accepted")
			}
			if want := fmt.Sprint(tt.status, " no") + tt.want; err.Error() != want {
				t.Errorf("got  %s\nwant %s", err, want)
			}
		})
	}
	t.Run("without a Date there is nothing to say about clocks", func(t *testing.T) {
		t.Parallel()
		if got := clockSkewAdvice(http.Header{}, now) + clockSkewAdvice(http.Header{"Date": {"noon"}}, now); strings.TrimSpace(got) != "" {
			t.Error(got)
		}
	})
}

func TestScopeOfAnswers(t *testing.T) {
	t.Parallel()
	w := newWebhook(t, WebhookConfig{URL: "http://127.0.0.1", Permanent: []int{413, 422}})
	for want, statuses := range map[dispatch.Scope][]int{
		dispatch.ScopeEvent: {302, 303, 400, 408, 422, 500}, dispatch.ScopeDestination: {403, 404, 410},
		dispatch.ScopeRate: {429}, dispatch.ScopeReceiver: {301, 307, 308, 401, 405, 407, 502, 503, 504},
	} {
		for _, status := range statuses {
			if got := dispatch.ScopeOf(w.classify(response{status: status}, time.Now())); got != want {
				t.Errorf("%d has scope %d, want %d", status, got, want)
			}
		}
	}
}

func TestGoneWarnsOnce(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	w := newWebhook(t, WebhookConfig{URL: "http://127.0.0.1", Log: zerolog.New(&log)})
	for range 2 {
		_ = w.classify(response{status: http.StatusGone}, time.Now())
	}
	if strings.Count(log.String(), "gone_makes_dead_letters") != 1 {
		t.Error(log.String())
	}
}
