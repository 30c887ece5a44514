package outbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/logging"
)

func TestSlogLogger(t *testing.T) {
	t.Parallel()

	t.Run("hands over level, time, message and fields", func(t *testing.T) {
		t.Parallel()
		var out bytes.Buffer
		before := time.Now()
		log := SlogLogger(slog.NewJSONHandler(&out, nil)).With().Timestamp().Str("service", "billing").Logger()
		log.Warn().Err(errors.New(`a "quoted"`+"\nerror")).Int64("event_id", 9007199254740993).Float64("share", 0.5).
			Bool("owner", true).Strs("subscribers", []string{"a", "b"}).Dict("range", zerolog.Dict().Int("to", 2).Int("from", 1)).
			Interface("nothing", nil).Msg("attempt_failed")
		line := out.String()
		var got struct{ Time time.Time }
		if err := json.Unmarshal([]byte(line), &got); err != nil || got.Time.Before(before) || time.Now().Before(got.Time) {
			t.Errorf("time %s, %v", got.Time, err)
		}
		_, line, _ = strings.Cut(line, ",")
		want := `"level":"WARN","msg":"attempt_failed","service":"billing","error":"a \"quoted\"\nerror","event_id":9007199254740993,"share":0.5,` +
			`"owner":true,"subscribers":["a","b"],"range":{"to":2,"from":1},"nothing":null}` + "\n"
		if line != want {
			t.Errorf("got  %swant %s", line, want)
		}
	})
	t.Run("has a level for each", func(t *testing.T) {
		t.Parallel()
		for level, want := range map[zerolog.Level]slog.Level{
			zerolog.TraceLevel: slog.LevelDebug - 4, zerolog.DebugLevel: slog.LevelDebug, zerolog.InfoLevel: slog.LevelInfo,
			zerolog.WarnLevel: slog.LevelWarn, zerolog.ErrorLevel: slog.LevelError, zerolog.NoLevel: slog.LevelInfo,
		} {
			var out bytes.Buffer
			log := SlogLogger(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: want}))
			log.WithLevel(level).Send()
			if got := out.String(); !strings.Contains(got, " level="+want.String()+" ") {
				t.Errorf("%s is %s, want %s", level, got, want)
			}
		}
	})
	t.Run("emits none of slog's own keys", func(t *testing.T) {
		t.Parallel()
		var out bytes.Buffer
		var keys []string
		log := SlogLogger(slog.NewJSONHandler(&out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, attr slog.Attr) slog.Attr {
			if attr.Value.String() == "ours" {
				keys = append(keys, attr.Key)
			}
			return attr
		}}))
		nested := zerolog.Dict().Str("time", "ours").Str("level", "ours")
		log.Warn().Str("source", "ours").Str("msg", "ours").Dict("nested", nested).Msg("broker_away")
		if want := []string{"outbox_source", "outbox_msg", "outbox_time", "outbox_level"}; !slices.Equal(keys, want) {
			t.Errorf("the keys are %v, want %v", keys, want)
		}
	})
	t.Run("leaves to the handler which levels it takes", func(t *testing.T) {
		t.Parallel()
		var out bytes.Buffer
		var level slog.LevelVar
		log := SlogLogger(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: &level}))
		log.Debug().Msg("quiet")
		level.Set(slog.LevelDebug)
		log.Debug().Msg("loud")
		if got := out.String(); strings.Contains(got, "quiet") || !strings.Contains(got, "loud") {
			t.Errorf("got %s", got)
		}
	})
}

// A worker logs the same content through log/slog as through zerolog.
func TestSlogLoggerOfAWorker(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	var lines, records bytes.Buffer
	both := zerolog.MultiLevelWriter(&lines, logging.SlogWriter{Handler: slog.NewJSONHandler(&records, &slog.HandlerOptions{Level: slog.LevelDebug})})
	_, stop := runWorker(t, Config{
		DatabaseURL: db.URL, MaxAttempts: 2, Retry: Ladder(time.Millisecond), Log: zerolog.New(zerolog.SyncWriter(both)),
	}, HandlerFunc(func(context.Context, *Event) error { return errors.New("no \"van\"\nleft") }))
	if _, err := PublishWithoutTransaction(t.Context(), db.Pool, message()); err != nil {
		t.Fatal(err)
	}
	waitRows(t, db, 1, "next_retry_at = 'infinity'")
	stop()

	want := logged(t, &lines, "level", "message")
	got := logged(t, &records, "level", "msg")
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if !slices.ContainsFunc(got, func(r record) bool { return r.level == "error" && r.fields["error"] != nil }) {
		t.Errorf("no record of an error: %v", got)
	}
}

// record is the content of a log line, independent of the logging library.
type record struct {
	level, message string
	fields         map[string]any
}

func logged(t *testing.T, out *bytes.Buffer, level, message string) (records []record) {
	t.Helper()
	for line := range bytes.Lines(out.Bytes()) {
		fields := make(map[string]any)
		if err := json.Unmarshal(line, &fields); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		r := record{fields: fields}
		r.level, _ = fields[level].(string)
		r.level = strings.ToLower(r.level)
		r.message, _ = fields[message].(string)
		maps.DeleteFunc(fields, func(name string, _ any) bool { return name == level || name == message || name == "time" })
		records = append(records, r)
	}
	return records
}

// This test replaces slog's default logger, so it must not run in parallel.
func TestDefaultLog(t *testing.T) {
	defer log.SetFlags(log.Flags())
	defer log.SetOutput(log.Writer())
	defer slog.SetDefault(slog.Default())
	for name, logger := range map[string]zerolog.Logger{"unset": {}, "nop": zerolog.Nop(), "own": zerolog.New(io.Discard)} {
		db := pgtest.Database(t)
		db.Exec(t, "SELECT events.publish('order', 1, 'Paid')")
		w, err := NewWorker(Config{Pool: db.Pool, Log: logger})
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&out, nil)))
		_ = w.Subscribe("Paid", "mail", HandlerFunc(func(context.Context, *Event) error { panic("no template") }))
		if _, err := w.Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		unset := name == "unset"
		for text, want := range map[string]bool{"ERROR msg=handler_panicked": unset, "WARN msg=event_failed": unset, "level=INFO": false} {
			if strings.Contains(out.String(), text) != want {
				t.Errorf("%s: want %q to be logged: %t, got %s", name, text, want, &out)
			}
		}
	}
}

func TestInvalidArchiveSettings(t *testing.T) {
	t.Parallel()
	for _, c := range []Config{
		{DatabaseURL: "postgres://h/d", ArchiveAt: "25:00"},
		{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", ArchiveZone: "Mars/Olympus"},
		{DatabaseURL: "postgres://h/d", Retention: time.Hour},
		{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: -1},
	} {
		if _, err := NewWorker(c); err == nil {
			t.Errorf("%+v: no error", c)
		}
	}
}

func TestDurationsWithoutUnit(t *testing.T) {
	t.Parallel()
	const day = 24 * 3600
	for _, d := range []time.Duration{2, 7, 30, 365, 3650, 30 * 24, 3600, 30 * 24 * 60, day, 10 * day, 30 * day, 365 * day, 7000 * day, 30_000 * day} {
		_, workerErr := NewWorker(Config{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: d})
		_, archiveErr := admin.Archive(t.Context(), nil, admin.ArchiveOptions{Retention: d})
		for _, err := range []error{workerErr, archiveErr} {
			if err == nil || !strings.Contains(err.Error(), "its unit") {
				t.Errorf("Retention %d: %v", d, err)
			}
		}
	}
	for _, d := range []time.Duration{
		time.Nanosecond, time.Microsecond, 500 * time.Microsecond, 1500 * time.Microsecond, time.Millisecond,
		540 * time.Millisecond, time.Second / 3, 54 * time.Second, day * time.Second,
	} {
		if _, err := NewWorker(Config{DatabaseURL: "postgres://h/d", ArchiveAt: "04:00", Retention: d}); err != nil {
			t.Error(err)
		}
	}

	if _, err := NewWorker(Config{DatabaseURL: "postgres://h/d", HandlerTimeout: 30}); err == nil || !strings.Contains(err.Error(), "its unit") {
		t.Errorf("HandlerTimeout 30: %v", err)
	}

	var log strings.Builder
	_, err := NewWorker(Config{DatabaseURL: "postgres://h/d", ShutdownGrace: 30, Log: zerolog.New(&log)})
	if err != nil || !strings.Contains(log.String(), "ShutdownGrace is 30, which means 30ns") {
		t.Errorf("error %v, log %q", err, log.String())
	}
}

// This test is not parallel, because it sets a variable.
func TestDefaultConnectTimeout(t *testing.T) {
	const address = "postgres://127.0.0.1/shop?connect_timeout="
	poolAt := func(address string) *pgxpool.Pool {
		pool, err := pgxpool.New(t.Context(), address)
		expect.NoError(t, err)
		t.Cleanup(pool.Close)
		return pool
	}
	for name, c := range map[string]struct {
		cfg      Config
		variable string
		want     time.Duration
	}{
		"none":              {Config{DatabaseURL: "dbname=shop"}, "", 10 * time.Second},
		"none in a pool":    {Config{Pool: poolAt(address + "0")}, "", 10 * time.Second},
		"a shorter one":     {Config{DatabaseURL: address + "3"}, "", 10 * time.Second},
		"DatabaseURL":       {Config{DatabaseURL: address + "30", ListenURL: address + "20"}, "", 30 * time.Second},
		"ListenURL":         {Config{DatabaseURL: address + "20", ListenURL: address + "30"}, "", 30 * time.Second},
		"Pool":              {Config{Pool: poolAt(address + "30")}, "", 30 * time.Second},
		"PGCONNECT_TIMEOUT": {Config{DatabaseURL: "dbname=shop"}, "30", 30 * time.Second},
		"an explicit value": {Config{DatabaseURL: address + "30", ConnectTimeout: time.Second}, "", time.Second},
	} {
		t.Setenv("PGCONNECT_TIMEOUT", c.variable)
		cfg, err := c.cfg.withDefaults()
		expect.NoError(t, err)
		expect.Equal(t, name, cfg.ConnectTimeout, c.want)
	}
}

func TestTimeoutAtStartNamesItsSetting(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	network := db.Proxy(t)
	network.Blackhole()
	start := func(timeout time.Duration) *Worker {
		w, err := NewWorker(Config{DatabaseURL: db.Through(t, network), Group: "billing", ConnectTimeout: timeout})
		expect.NoError(t, err)
		return w
	}
	w := start(50 * time.Millisecond)
	_, drainErr := w.Drain(t.Context())
	for _, err := range []error{drainErr, w.DryRun(t.Context()), w.Run(t.Context())} {
		expect.Error(t, err, "ConnectTimeout is 50ms")
		expect.Equal(t, "is a timeout", errors.Is(err, context.DeadlineExceeded), true)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	err := start(time.Minute).DryRun(ctx)
	expect.Equal(t, "names the setting", strings.Contains(err.Error(), "ConnectTimeout"), false, "the caller's deadline has passed")
}
