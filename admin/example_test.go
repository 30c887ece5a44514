package admin_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

// Page through all events. Only a nil Next marks the end, because a page can be short or empty.
func ExampleList() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	page := states.Page{Limit: 2}
	for {
		listing, err := admin.List(ctx, pool, admin.Filter{State: states.All}, page)
		if err != nil {
			log.Fatal(err)
		}
		for _, e := range listing.Events {
			fmt.Println(e.ID, e.Aggregate(), e.EventType, e.State)
		}
		if listing.Next == nil {
			break
		}
		page.After = listing.Next
	}
	// Output:
	// 1 order/17 OrderPlaced published
	// 2 order/17 OrderPaid dead
	// 3 order/18 OrderPlaced pending
}

// Find out why a subscriber has not received an event.
func ExampleShow() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	detail, err := admin.Show(ctx, pool, 2)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(detail.EventType, "is", detail.State)
	for _, outcome := range detail.Outcomes {
		if outcome.Failed() {
			fmt.Printf("%s: %s\n", outcome.Subscriber, outcome.Outstanding.LastError)
		}
	}
	// Output:
	// OrderPaid is dead
	// mail: mailbox is full
}

// Search the payloads for one customer. Each call runs one bounded step of the search.
func ExampleSearch() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	query := search.Query{Data: []string{"customer.id=42"}}
	page := states.Page{Limit: 100, Newest: true}
	for {
		result, err := admin.Search(ctx, pool, admin.Filter{}, query, page)
		if err != nil {
			log.Fatal(err)
		}
		for _, e := range result.Events {
			fmt.Println(e.ID, e.Aggregate(), e.EventType)
		}
		if result.Next == nil {
			break
		}
		page.After = result.Next
	}
	// Output:
	// 1 order/17 OrderPlaced
}

// Check the health of an outbox. Here the verdict is bad, because no worker is running.
func ExampleLook() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	overview, err := admin.Look(ctx, pool)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("verdict:", overview.Verdict)
	fmt.Println("workers:", len(overview.Workers.Owners))
	fmt.Println("pending:", overview.Number(states.Pending))
	for _, problem := range overview.Problems {
		fmt.Println("problem:", problem.Title)
	}
	// Output:
	// verdict: bad
	// workers: 0
	// pending: 1
	// problem: 1 dead letter
}

// Retry all dead letters with a certain error, and check the progress.
func ExampleRetry() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	filter := admin.Filter{State: states.Dead, ErrorContains: "mailbox"}
	parts, err := admin.Find(ctx, pool, filter)
	if err != nil {
		log.Fatal(err)
	}
	order := admin.Order{By: "ana@example.com", About: filter.String()}
	retried, err := admin.Retry(ctx, pool, parts, order)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("retried:", retried.Parts)

	// Workers deliver asynchronously. To wait for them, poll Follow until Left is 0.
	progress, err := admin.Follow(ctx, pool, retried.Action)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("waiting for a worker:", progress.Left)
	// Output:
	// retried: 1
	// waiting for a worker: 1
}

// Discard a dead letter by its id, and keep a copy in events.outbox_discarded.
func ExampleDiscard() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	// Choose returns an error unless event 2 is a dead letter of the subscriber "mail".
	parts, err := admin.Choose(ctx, pool, []int64{2}, states.Dead, "mail")
	if err != nil {
		log.Fatal(err)
	}
	save := admin.CopyTable(admin.Discarded)
	discarded, err := admin.Discard(ctx, pool, parts, save, admin.Order{By: "ana@example.com"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("discarded:", discarded)
	// Output:
	// discarded: 1
}

// Pause a subscriber while its receiver is down for maintenance.
func ExamplePause() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	order := admin.Order{By: "ana@example.com"}
	if _, err := admin.Pause(ctx, pool, "mail", order); err != nil {
		log.Fatal(err)
	}

	overview, err := admin.Look(ctx, pool)
	if err != nil {
		log.Fatal(err)
	}
	for _, s := range overview.Subscribers {
		if s.PausedAt != nil {
			fmt.Println(s.Name, "is paused with", s.Lacks.Of("event"), "waiting")
		}
	}

	if err := admin.Resume(ctx, pool, "mail", order); err != nil {
		log.Fatal(err)
	}
	// Output:
	// mail is paused with 1 event waiting
}

// Give the unnamed group a name. Stop its workers first, and restart them with Config.Group set.
func ExampleRenameGroup() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	subscribers, err := admin.RenameGroup(ctx, pool, "", "shop")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(subscribers)
	// Output:
	// [shop/mail]
}

// Move the events that were published more than a week ago to another table.
func ExampleArchive() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	archived, err := admin.Archive(ctx, pool, admin.ArchiveOptions{
		Retention: 7 * 24 * time.Hour,
		Copy:      admin.CopyTable(pgx.Identifier{"public", "archived_events"}),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("archived:", archived.Events)
	// Output:
	// archived: 1
}

// Delete all data of one order, whether or not its events were delivered.
func ExampleErase() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	erasure, err := admin.Erase(ctx, pool, "order/17", admin.EraseOptions{By: "ana@example.com"})
	if err != nil {
		log.Fatal(err)
	}
	for _, table := range erasure.Tables {
		if table.Rows > 0 {
			fmt.Printf("%s: %d rows\n", table.Name, table.Rows)
		}
	}
	// Output:
	// events.outbox: 2 rows
}
