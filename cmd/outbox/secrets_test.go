package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// testSecret is the secret of these tests.
const testSecret = "hu5hHu5h"

// echoingServer returns the host of a server that rejects each request, and echoes its secrets.
func echoingServer(t *testing.T) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		http.Error(w, fmt.Sprintln("Cannot POST", r.RequestURI, user, password, r.Header.Get("X-Key")), http.StatusUnprocessableEntity)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestWorkerShowsNoSecretOfItsWebhook(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	host := echoingServer(t)
	address := strings.ReplaceAll("http://$1:$2@"+host+"/$3?key=$4#$5", "$", testSecret)
	owner := startWorker(t, db, "--single", "--sink", address, "--webhook-header", "X-Key: "+testSecret, "--log-level", "trace")
	standby := startWorker(t, db, "--single", "--sink", "http://"+host+"/"+testSecret+"6")
	insert(t, db, 1)
	eventually(t, db, true, "SELECT EXISTS (SELECT FROM events.outbox_failures)")
	for _, c := range []struct{ text, want string }{
		{standby.stderr.waitFor(t, contains("owner_delivers_elsewhere")), host},
		{owner.stderr.waitFor(t, contains("Cannot POST")), host},
		{query[string](t, db, "SELECT last_error FROM events.outbox_failures"), "422 Cannot POST"},
		{query[string](t, db, "SELECT string_agg(application_name, ' ') FROM pg_stat_activity WHERE datname = current_database()"), host},
		{outboxOn(t, db, "run", "--sink", address, "--dry-run").stdout, host},
		{outboxOn(t, db, "status", "-o", "json").stdout, host},
	} {
		if strings.Contains(c.text, testSecret) || !strings.Contains(c.text, c.want) {
			t.Errorf("want %q and no secret: %s", c.want, c.text)
		}
	}
}

func TestWrongAddressShowsNoSecret(t *testing.T) {
	t.Parallel()
	host := echoingServer(t)
	refused := func(t *testing.T, want string, args ...string) {
		t.Helper()
		for i := range args {
			args[i] = strings.NewReplacer("$", testSecret, "HOST", host).Replace(args[i])
		}
		o := execute(t, "", []string{nowhere}, args...)
		if o.code != cli.ExitUsage || !strings.Contains(o.stderr, want) || strings.Contains(o.stderr, testSecret) || strings.Contains(o.stderr, "horse") {
			t.Errorf("%q: want %q and no secret: %+v", args, want, o)
		}
	}
	for address, want := range map[string]string{
		`"redis://:$@HOST`:                         "quotation mark",
		"example.com/hooks/$":                      "unknown s",
		"$":                                        "unknown s",
		"ann:$@redis://HOST":                       "unknown s",
		"redis://ann:correct horse battery@HOST":   "malformed",
		"amqp://HOST/$@HOST":                       "%40",
		"amqp://HOST?$@HOST":                       "percent-encode",
		"amqp://HOST#$@HOST":                       "percent-encode",
		"amqp://HOST,amqp://ann:$@HOST":            "two addresses",
		"amqp://HOST/a;b=https://HOST/$":           "two addresses",
		"amqp://HOST/a&password=$":                 "options begin with ?",
		"amqp://password=$,HOST":                   "host[:port]",
		"redis://HOST/$?group=g":                   "number of the database",
		"redis://HOST?$":                           "no option",
		"redis://HOST?group=g&maxlen=1?password=$": "not a whole number",
		"redis://HOST?group=g&password-file=$":     "password-file: no such file",
	} {
		refused(t, want, "run", "--sink", address)
		refused(t, want, "receive", "--from", address)
	}
	refused(t, "two addresses", "run", "--sink", "http://HOST/a,http://HOST/$")
	refused(t, "percent-encode", "run", "--sink", "http://$:/x@HOST/")
	refused(t, "percent-encode", "run", "--sink", "http://$:12#x@HOST/")
	refused(t, "unknown flag --sink", "run", "--sink http://HOST/$")
	refused(t, "unknown flag --sink", "run", "--sink:http://HOST/$")
	refused(t, "no such file", "run", "--sink", "http://HOST", "--webhook-secret-file", "whsec_$")
	refused(t, "no such file", "console", "--console-password-file", "ann:$")

	for plain, secure := range map[string]string{"kafka": "kafkas", "nats": "tls", "amqp": "amqps", "REDIS": "rediss"} {
		for _, option := range []string{"ca-file", "cert-file", "key-file"} {
			address := plain + "://ann:$@HOST?group=g&" + option + "=a.pem"
			want := option + " needs TLS: begin the address with " + secure + "://"
			refused(t, want, "run", "--sink", address)
			refused(t, want, "receive", "--from", address)
		}
	}
}

func TestUnknownSubscriberShowsNoSecret(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	address := "amqp://ann:" + testSecret + "@example.com/" + testSecret
	for _, line := range []string{"pause", "resume", "subscriber forget", "subscriber replay --since 1h --yes", "events retry --yes --subscriber"} {
		if o := outboxOn(t, db, append(arguments(line), address)...); !strings.Contains(o.stderr, "there is no subscriber") || strings.Contains(o.stderr, testSecret) {
			t.Errorf("%s: %+v", line, o)
		}
	}
}

func TestHelpShowsNoSecret(t *testing.T) {
	t.Parallel()
	environ := []string{"OUTBOX_SINK=" + testSecret, "OUTBOX_FROM=" + testSecret, "OUTBOX_WEBHOOK_SECRET=" + testSecret}
	for _, args := range [][]string{{"run", "--webhook-secret", testSecret, "--help"}, {"receive", "--from", testSecret, "--help"}, {"help", "run"}} {
		if o := execute(t, "", environ, args...).succeeds(t); strings.Contains(o.stdout, testSecret) {
			t.Errorf("%q: %s", args, o.stdout)
		}
	}
}

func TestTracesShowNoSecret(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	host := echoingServer(t)
	for variables, want := range map[string]string{
		"ENDPOINT=http://ann:$1@HOST/$2?key=$3 HEADERS=X-Key=$4": "422",
		"TRACES_ENDPOINT=https://HOST/$":                         "traces not exported",
		"TRACES_ENDPOINT=http://HOST ENDPOINT=http://ann:$/x@h":  "invalid URL",
		"ENDPOINT=http://HOST#$@HOST":                            "percent-encode",
	} {
		environ := []string{"DATABASE_URL=" + db.URL}
		for _, v := range strings.Fields(strings.NewReplacer("$", testSecret, "HOST", host).Replace(variables)) {
			environ = append(environ, "OTEL_EXPORTER_OTLP_"+v)
		}
		out, _ := process(t, environ, publishOf...).CombinedOutput()
		if strings.Contains(string(out), testSecret) || !strings.Contains(string(out), want) {
			t.Errorf("%s: want %q and no secret: %s", variables, want, out)
		}
	}
}
