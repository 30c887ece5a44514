// The writer leaves events in every state. write.sh builds it with the code of a release.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"path"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

var (
	ctx  = context.Background()
	pool *pgxpool.Pool
	// The files of later schemas add to these.
	optionsOf = map[string][]outbox.SubscribeOption{} // by subscriber
	commit    func(context.Context) error
	steps     []func()
)

func main() {
	var err error
	pool, err = pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	must(err)
	sql("CREATE TABLE public.calls (n SERIAL PRIMARY KEY, subscriber TEXT, event_id BIGINT, public_id UUID, outcome TEXT)")
	stop := startWorker()

	for _, file := range []string{"archive.ndjson", "archive.ndjson.gz"} {
		publish("archived", "Paid", `{"name": "Müller"}`)
		// On a busy machine, the event may not be old enough for the archive yet.
		sql(`DO $$ BEGIN
			WHILE NOT EXISTS (SELECT FROM events.outbox WHERE published_at < clock_timestamp() - interval '1 s') LOOP
				PERFORM pg_sleep(0.1);
			END LOOP;
		END $$`)
		command("archive", "--older-than", "1s", "--to", file)
	}
	publish("discarded", "Paid", `{"mail": "dead", "ledger": "dead"}`)
	command("dead", "discard", "--all", "--yes", "--to", "discarded.ndjson")

	// Each pair of outcomes, with a later event of the same aggregate.
	for _, mail := range []string{"ok", "retry", "dead"} {
		for _, ledger := range []string{"ok", "retry", "dead"} {
			publish("between", "Paid", `{}`) // failures in a row would count as an outage
			publish(mail+"-"+ledger, "Paid", `{"mail": "`+mail+`", "ledger": "`+ledger+`"}`, `{}`)
		}
		publish(mail, "Greeted", `{"mail": "`+mail+`"}`, `{}`) // only mail subscribes to it
	}
	for _, step := range steps {
		step()
	}
	stop()
	publish("pending", "Paid", `{}`, `{}`)
	publish("ok-retry", "Paid", `{}`)
}

// publish publishes events, and gives the worker time for them.
func publish(aggregate, eventType string, data ...string) {
	for _, d := range data {
		sql(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ($1, md5($1)::uuid, $2, jsonb_build_object('version', 1, 'data', $3::jsonb))`, aggregate, eventType, d)
	}
	time.Sleep(2 * time.Second)
}

func startWorker() (stop func()) {
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Audit: true})
	must(err)
	must(worker.Subscribe(outbox.AnyType, "mail", handler("mail")))
	must(worker.Subscribe("Paid", "ledger", handler("ledger"), optionsOf["ledger"]...))
	working, cancel := context.WithCancel(ctx)
	ended := make(chan error)
	go func() { ended <- worker.Run(working) }()
	return func() { cancel(); must(<-ended) }
}

// handler ends as the event's data says for the subscriber, and writes that down.
func handler(subscriber string) outbox.Handler {
	return outbox.Typed(func(ctx context.Context, e *outbox.Event, data map[string]string) error {
		sql("INSERT INTO public.calls VALUES (DEFAULT, $1, $2, $3, COALESCE(NULLIF($4, ''), 'ok'))", subscriber, e.ID, e.PublicID, data[subscriber])
		switch data[subscriber] {
		case "dead":
			return outbox.Permanent(errors.New("refused"))
		case "committed":
			must(commit(ctx))
			fallthrough
		case "retry":
			return errors.New("busy")
		}
		if path.Base(subscriber) == "ledger" && commit != nil {
			return commit(ctx)
		}
		return nil
	})
}

func sql(statement string, args ...any) {
	_, err := pool.Exec(ctx, statement, args...)
	must(err)
}

func command(args ...string) {
	c := exec.Command("outbox", args...)
	c.Stdout, c.Stderr = os.Stdout, os.Stderr
	must(c.Run())
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
