package subscriber

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/scans"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// merge is a rename onto a name that exists.
type merge struct {
	target          string // describes the existing name
	group, newGroup string
	newNames        map[string]string // by subscriber
	rename          func(transaction.DB) error
}

// renameGroup calls rename for a group, and reports whether it has. See [merge.run].
func renameGroup(ctx context.Context, app *cli.App, conn *pgx.Conn, group, newName string, yes bool, rename func(transaction.DB) error) (bool, error) {
	all, err := database.Queries(conn).GroupsToChange(ctx)
	if err != nil {
		return false, err
	}
	from := slices.IndexFunc(all, func(g eventsdb.GroupsToChangeRow) bool { return g.Name == group })
	taken := slices.ContainsFunc(all, func(g eventsdb.GroupsToChangeRow) bool { return g.Name == newName })
	if yes || from < 0 || !taken {
		return true, rename(conn)
	}
	m := merge{target: groupLabel(newName), group: group, newGroup: newName, newNames: make(map[string]string), rename: rename}
	for _, name := range all[from].Subscribers {
		m.newNames[name] = groups.Stored(newName, groups.Local(group, name))
	}
	return m.run(ctx, app, conn)
}

// renameSubscriber renames a subscriber, and reports whether it has. See [merge.run].
func renameSubscriber(ctx context.Context, app *cli.App, conn *pgx.Conn, name, newName string, yes bool) (bool, error) {
	all, err := database.Queries(conn).GroupsToChange(ctx)
	if err != nil {
		return false, err
	}
	rename := func(db transaction.DB) error { return actions.Rename(ctx, db, name, newName) }
	i := slices.IndexFunc(all, func(g eventsdb.GroupsToChangeRow) bool { return slices.Contains(g.Subscribers, newName) })
	if yes || i < 0 || name == newName {
		return true, rename(conn)
	}
	m := merge{words.Clean(newName), all[i].Name, all[i].Name, map[string]string{name: newName}, rename}
	return m.run(ctx, app, conn)
}

// run says how many events the merge counts as handled, and merges if the user confirms that.
func (m merge) run(ctx context.Context, app *cli.App, conn *pgx.Conn) (bool, error) {
	var handled int
	err := tryOut(ctx, conn, func(tx pgx.Tx) (err error) {
		handled, err = m.renameAndCount(ctx, tx)
		return err
	})
	if err != nil {
		return false, err
	}
	effect := fmt.Sprintf("%s exists, so the two merge: %s that only one of them has handled will count as handled",
		m.target, screen.Count(handled, "event"))
	confirmed, err := confirm(ctx, app, effect, "Merge them?")
	if !confirmed {
		return false, err
	}
	return true, m.rename(conn)
}

// renameAndCount merges, and counts the events that were undelivered under either name before, and
// no longer are.
func (m merge) renameAndCount(ctx context.Context, tx pgx.Tx) (int, error) {
	q := eventsdb.New(pgsession.Statements(tx))

	before := make(map[string][]int64)
	for name, newName := range m.newNames {
		ofOld, err := undelivered(ctx, q, m.group, name)
		if err != nil {
			return 0, err
		}
		ofNew, err := undelivered(ctx, q, m.newGroup, newName)
		if err != nil {
			return 0, err
		}
		before[newName] = slices.Concat(ofOld, ofNew)
	}
	if err := m.rename(tx); err != nil {
		return 0, err
	}

	handled := make(map[int64]bool)
	for name, ids := range before {
		after, err := undelivered(ctx, q, m.newGroup, name)
		if err != nil {
			return 0, err
		}
		slices.Sort(after)
		for _, id := range ids {
			if _, remains := slices.BinarySearch(after, id); !remains {
				handled[id] = true
			}
		}
	}
	return len(handled), nil
}

// searchPageSize is how many events one statement scans for those that wait for another version.
const searchPageSize = 10_000

// undelivered returns a subscriber's backlog, its dead letters, and its events that wait for
// another version.
func undelivered(ctx context.Context, q *eventsdb.Queries, group, name string) ([]int64, error) {
	loss, err := q.LossOf(ctx, eventsdb.LossOfParams{Names: []string{name}, WithIds: true})
	if err != nil {
		return nil, err
	}
	ids := loss.Ids
	bySubscriber, err := periods.Read(ctx, q, group)
	if err != nil {
		return nil, err
	}
	var waiting []scans.Scan
	for _, period := range bySubscriber[name] {
		waiting = append(waiting, scans.Waiting(period, period.Awaited, scans.Collect(&ids)))
	}
	err = scans.Finish(ctx, q, searchPageSize, waiting...)
	return ids, err
}
