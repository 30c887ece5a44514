package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/signature"
	"github.com/outbox/outbox/sink/cloudevent"
)

func TestSettingsPerSink(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		name = filepath.Join(dir, "the "+name)
		if err := os.WriteFile(name, []byte("\ufeff"+text+"\r\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	seen := newOutput()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		facts := slices.Concat([]string{r.URL.Path}, r.Header["Content-Type"], r.Header["Authorization"], r.Header["X-Common"], r.Header["X-Own"])
		for _, secret := range []string{"whsec_comm", "whsec_own1", "whsec_own2"} {
			if keys, _ := signature.Parse([]string{secret}); keys.Verify(r.Header, body) == nil {
				facts = append(facts, secret)
			}
		}
		_, _ = io.WriteString(seen, strings.Join(facts, " ")+"\n")
	}))
	defer server.Close()
	db := pgtest.Database(t)
	r := startWorker(t, db, "--sink", "own="+server.URL+"/own", "--sink", "plain="+server.URL+"/plain", "--sink", server.URL+"/bare",
		"--webhook-secret", "whsec_comm", "--webhook-header", "X-Common: c", "--webhook-token-file", write("common token", "ct"),
		"--sink-secret-file", "own="+write("secret", "whsec_own1"), "--sink-secret", "webhook=none",
		"--sink-token-file", "own="+write("token", "t1")+" webhook=none",
		"--sink-header", "own=X-Own: @"+write("key", "k1")+"\nwebhook=none",
		"--sink-format", "webhook=structured", "--sink-types", "own=Inv*,*Paid")
	requests := 0
	expect := func(own string) {
		t.Helper()
		insert(t, db, 1)
		requests += 3
		got := slices.Sorted(slices.Values(strings.Split(seen.waitFor(t, lines(requests)), "\n")[requests-3 : requests]))
		want := []string{"/bare " + cloudevent.ContentType, "/own application/json " + own, "/plain application/json Bearer ct c whsec_comm"}
		if !slices.Equal(got, want) {
			t.Fatalf("got  %q\nwant %q", got, want)
		}
	}
	expect("Bearer t1 k1 whsec_own1")

	write("secret", "whsec_own2")
	write("token", "t2")
	key := write("key", "k2")
	expect("Bearer t2 k2 whsec_own2")

	write("secret", "")
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	expect("Bearer t2 k2 whsec_own2")
	expect("Bearer t2 k2 whsec_own2")
	if n := strings.Count(r.stderr.String(), "secret_file_unusable"); n != 2 {
		t.Errorf("%d warnings of two files: %s", n, r.stderr)
	}
}

func TestSinksDeclareMoves(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--sink-former-subscriber=b=a":                                               "types_moved [Order* Refund]",
		"--sink-former-subscriber=b=g/a":                                             "types_moved [Order* Refund]",
		"--sink-unrelated-subscriber=b=a":                                            "",
		"--sink-former-subscriber=b=a:Order* --sink-unrelated-subscriber=b=a:Refund": "types_moved [Order*]",
	} {
		db := pgtest.Database(t)
		run := func(flags string) string {
			args := strings.Fields("run --once --group g --log-format json --sink a=discard " + flags)
			o := outboxOn(t, db, args...)
			if o.code != 0 {
				t.Fatalf("exit code %d: %s", o.code, o.stderr)
			}
			return o.stderr
		}
		run("--sink-types a=Paid,Refund,Order*")
		var got []string
		for line := range strings.Lines(run("--sink b=discard --sink-types a=Paid --sink-types b=Refund,Order* " + flags)) {
			var entry struct {
				Message, From string
				Types         []string
			}
			err := json.Unmarshal([]byte(line), &entry)
			name, _, _ := strings.Cut(entry.Message, ":")
			if err == nil && entry.From == "g/a" {
				got = append(got, name+" "+fmt.Sprint(entry.Types))
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%q: %q, want %s", flags, got, want)
		}
	}
}

// Each option that the refusal names lets the deploy start, and its rollback too.
func TestSinksMustDeclareARename(t *testing.T) {
	t.Parallel()
	const old = "run --once --group g --sink ledger=discard"
	const next = "run --group g --sink books=discard "
	for _, flag := range []string{"--sink-former-name", "--sink-former-subscriber", "--sink-unrelated-subscriber"} {
		d := newDrill(t, pgtest.Database(t))
		for _, line := range []string{old, next + "--once", next + "--dry-run", next + "--once " + flag + " books=ledger", old} {
			o := outboxOn(t, d.db, strings.Fields(line)...)
			if line != old && !strings.Contains(line, flag) {
				o.fails(t, cli.ExitFailure, flag+" 'books=ledger'")
			} else if o.code != cli.ExitOK {
				t.Fatalf("%s: %+v, want a success", line, o)
			}
			d.workersGone()
		}
	}
}

func TestWrongSettingsPerSink(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{
		"--sink-rate=a=20":                     `"20" is not a rate`,
		"--sink-rate=20/s":                     "is not the name of a sink and its rate",
		"--sink-rate=b=20/s":                   `there is no sink "b", only a, discard`,
		"--sink-concurrency=a=0":               "is not a whole number",
		"--sink-max-attempts=a=0":              "is not a whole number",
		"--sink-retry-delays=1s,2s":            "is not the name of a sink and its delays",
		"--sink-retry-delays=a=1s,b=2s":        `there is no sink "b"`,
		"--sink-retry-delays=a=1s 2s":          "is not a list of delays",
		"--retry-delays=":                      "is not a list of delays",
		"--retry-delays=1s,,2s":                "is not a list of delays",
		"--retry-delays=1s,10":                 `"10" is not`,
		"--retry-delays=-1s":                   `"-1s" is not`,
		"--sink-types=a=A,":                    "an event type is empty",
		"--sink-former-subscriber=a":           "is not the name of a sink and its former subscriber",
		"--sink-former-subscriber=a=b:":        `"b:" is not SINK or SINK:TYPE`,
		"--sink-unrelated-subscriber=a=b:Paid": `of "Paid", which is not in its list`,
		"--sink-format=a=xml":                  "is not one of binary, structured",
		"--sink-format=discard=binary":         "is only for an http:// or https:// sink",
		"--sink-secret=":                       "is not the name of a sink and its secret",
		"--sink-secret=whsec_sesame":           "is not the name of a sink and its secret",
		"--sink-secret=whsec_sesame==":         "there is no sink of that name",
		"--sink-secret=a=sesame":               `must be "whsec_"`,
		"--sink-header=X-Key: sesame":          "is not the name of a sink and its header",
		"--sink-header=a=X: 1 b=X: sesame":     "there is no sink of that name",
		"--sink-token-file=a=sesame":           "no such file",
	} {
		o := execute(t, "", nil, "run", "--database-url", "postgres://127.0.0.1:1/d", "--sink", "a=http://127.0.0.1:1 discard", flag)
		o.fails(t, cli.ExitUsage, want)
		if strings.Contains(o.stderr, "sesame") {
			t.Errorf("%s shows the secret: %s", flag, o.stderr)
		}
	}
}

func TestAggregateKeyPerSink(t *testing.T) {
	t.Parallel()
	seen := newOutput()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Ce-Aggregatekey") == "ord_9s6XK" || strings.Contains(string(body), `"aggregatekey":"ord_9s6XK"`) {
			_, _ = io.WriteString(seen, r.URL.Path+"\n")
		}
	}))
	defer server.Close()
	db := pgtest.Database(t)
	execSQL(t, db, "SELECT events.publish('order', 'ord_9s6XK', 'OrderPaid')")
	args := []string{"run", "--once", "--sink", "stdout", "--sink-format", "b=structured d=structured", "--sink-aggregate-key", "b=true c=false d=false stdout=false"}
	for _, name := range []string{"a", "b", "c", "d"} {
		args = append(args, "--sink", name+"="+server.URL+"/"+name)
	}
	o := outboxOn(t, db, args...)
	if o.code != cli.ExitOK || !strings.Contains(o.stdout, "OrderPaid") || strings.Contains(o.stdout, "ord_9s6XK") {
		t.Errorf("%+v", o)
	}
	if got := slices.Sorted(strings.FieldsSeq(seen.String())); !slices.Equal(got, []string{"/a", "/b"}) {
		t.Errorf("%s got the key, want /a and /b", got)
	}
	outboxOn(t, db, "run", "--sink", "stdout", "--sink-aggregate-key", "stdout=hashed").fails(t, cli.ExitUsage, `"hashed" is not true or false`)
	outboxOn(t, db, "run", "--sink", "stdout", "--sink-aggregate-key", "other=false").fails(t, cli.ExitUsage, `there is no sink "other"`)
}

func TestWrongListsForEachSink(t *testing.T) {
	t.Parallel()
	for types, want := range map[string]string{
		"a=A B": "put a comma", "a=A;B": "put a comma", "a=A,B|C": "put a comma", "a=A,b=B": "put a space",
	} {
		execute(t, "", nil, "run", "--sink", "a=discard,b=discard", "--sink-types", types).fails(t, cli.ExitUsage, want)
	}
}

// secretFile returns the name of a new file with a secret.
func secretFile(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "secret")
	expect.NoError(t, os.WriteFile(name, []byte("whsec_sesame12"), 0o600))
	return name
}

func TestRepeatedSettingOfOneSink(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	url := "http://" + echoingServer(t)
	file := secretFile(t)
	for _, c := range [][3]string{
		{"--sink-rate", "1/s", "2/s"},
		{"--sink-concurrency", "1", "2"},
		{"--sink-retry-delays", "1s,2s", "3s"},
		{"--sink-max-attempts", "1", "2"},
		{"--sink-aggregate-key", "false", "true"},
		{"--sink-format", "binary", "structured"},
		{"--sink-token-file", file, secretFile(t)},
		{"--sink-token-file", file, "none"},
		{"--sink-header", "X-Key: sesame", "none"},
		{"--sink-secret", "whsec_sesame12", "none"},
		{"--sink-secret-file", file, "none"},
	} {
		flag := c[0]
		run := func(variable string, flags ...string) outcome {
			args := append([]string{"run", "--dry-run", "--sink", "a=" + url, "--sink", "b=" + url}, flags...)
			return execute(t, "", []string{"DATABASE_URL=" + db.URL, cli.VariableName(flag[2:]) + "=" + variable}, args...)
		}
		run("", flag, "a="+c[1], flag, "a="+c[2]).fails(t, cli.ExitUsage, flag, "for a: keep one")
		run("", flag, "a="+c[2], flag, "b="+c[2], flag, "a="+c[1]).fails(t, cli.ExitUsage, flag, "for a: keep one")
		run("a="+c[1]+" a="+c[2]).fails(t, cli.ExitUsage, "OUTBOX_SINK_", "for a: keep one")
		o := run("a="+c[2], flag, "a="+c[1], flag, "a="+c[1], flag, "b="+c[2])
		expect.Equal(t, flag+" with one value for each sink: exit code", o.code, cli.ExitOK, o.stderr)
	}
}

func TestCommonCredentialsReachOneHost(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	file := secretFile(t)
	for _, c := range []struct{ flag, value, override string }{
		{"webhook-token-file", file, "--sink-token-file"},
		{"webhook-header", "X-Key: sesame", "--sink-header"},
		{"webhook-header", "Authorization: @" + file, "--sink-header"},
	} {
		for flags, refused := range map[string]bool{
			"--sink b=http://127.0.0.2/a":                                      true,
			"--sink b=http://127.0.0.1:81/a":                                   true,
			"--sink b=https://127.0.0.1/a":                                     true,
			"--sink b=https://127.0.0.1:80/a":                                  true,
			"--sink http://127.0.0.2/sesame":                                   true,
			"--sink b=http://127.0.0.2 --sink-secret b=none":                   true,
			"--sink b=http://127.0.0.2 --sink c=http://127.0.0.3 OWN=b=none":   true,
			"--sink b=http://127.0.0.1/b --sink c=HTTP://127.0.0.1:80/c?d=e":   false,
			"--sink b=http://127.0.0.2 OWN=b=none":                             false,
			"--sink b=http://127.0.0.2 --sink c=http://127.0.0.2/c OWN=a=none": false,
			"--sink discard": false,
		} {
			args := strings.Fields("run --dry-run --sink a=http://127.0.0.1/a " + strings.ReplaceAll(flags, "OWN", c.override))
			variable := cli.VariableName(c.flag)
			for source, o := range map[string]outcome{
				"--" + c.flag: outboxOn(t, db, append(args, "--"+c.flag, c.value)...),
				variable:      execute(t, "", []string{"DATABASE_URL=" + db.URL, variable + "=" + c.value}, args...),
			} {
				if refused {
					o.fails(t, cli.ExitUsage, source+" would reach two hosts", c.override)
				} else {
					expect.Equal(t, source+" "+flags+": exit code", o.code, cli.ExitOK, o.stderr)
				}
			}
		}
	}
}
