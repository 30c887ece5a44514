package admin_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/operate/states"
)

// Retry all dead letters with a certain error.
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
	// Output:
	// retried: 1
}

// Discard one subscriber's dead letter, and keep a copy in events.outbox_discarded.
func ExampleDiscard() {
	ctx := context.Background()
	pool, cleanup := exampleOutbox()
	defer cleanup()

	parts, err := admin.Choose(ctx, pool, []int64{2}, admin.Dead, "mail")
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
	// events.outbox_owed: 1 rows
}
