package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrCopy means that the outbox belongs to another database, or to another Neon endpoint.
var ErrCopy = errors.New("this database is a copy of production, so its events are not delivered")

// ResetCommand unblocks the workers of a copy, by deleting its events.
const ResetCommand = "outbox reset-copy --database-url URL"

// Protection says whether a database is production or a copy of it. An outbox belongs to the
// database and Neon endpoint where it was migrated, unless `outbox protect` has declared others.
type Protection struct {
	Production string // the endpoint that the outbox belongs to, or ""
	Server     string // this server's endpoint, or "" outside Neon
	Recordable bool   // the outbox belongs to no database, and the role may record this one
	Restored   bool   // the outbox came from another database, in a dump or by logical replication
}

// ReadProtection compares the record of production with this database and its server.
func ReadProtection(ctx context.Context, q *eventsdb.Queries) (Protection, error) {
	endpoints, err := q.Endpoints(ctx)
	if err != nil {
		return Protection{}, fmt.Errorf("check for a copy of production: %w", err)
	}
	return Protection(endpoints), nil
}

// IsProduction reports whether this is production on Neon. Elsewhere it can be a physical copy.
func (p Protection) IsProduction() bool { return p.Production != "" && !p.IsCopy() }

// IsCopy reports whether the outbox was restored, or belongs to another endpoint than the server's.
func (p Protection) IsCopy() bool {
	return p.Restored || p.Production != "" && p.Production != p.Server
}

// String describes a copy, or production on Neon. Otherwise it returns "".
func (p Protection) String() string {
	switch {
	case p.Restored:
		return "Outbox's tables were restored from a dump, or filled by logical replication"
	case p.IsProduction():
		return fmt.Sprintf("Neon endpoint %q is the protected production", p.Server)
	case p.IsCopy() && p.Server == "":
		return fmt.Sprintf("Neon endpoint %q is production, and this server is not on Neon", p.Production)
	case p.IsCopy():
		return fmt.Sprintf("Neon endpoint %q is production, and this is %q", p.Production, p.Server)
	}
	return ""
}

// Advice gives both ways out of a copy, and says how to tell which one applies.
func (p Protection) Advice() string {
	const ways = "this is a copy for tests: run `" + ResetCommand + "`, which deletes its events; " +
		"if they connect here, production was restored or has moved: run `outbox protect`"
	if p.Restored {
		return "if production's services connect to another database, " + ways
	}
	return fmt.Sprintf("if production's services still connect to %q, %s; "+
		"in a snapshot's preview that will become production, run neither, and finalize the restore", p.Production, ways)
}

// Err returns [ErrCopy] with advice in a copy, and otherwise nil.
func (p Protection) Err() error {
	if !p.IsCopy() {
		return nil
	}
	return fmt.Errorf("%w: %s; %s", ErrCopy, p, p.Advice())
}
