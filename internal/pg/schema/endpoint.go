package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrCopy means that the outbox belongs to another Neon endpoint.
var ErrCopy = errors.New("this database is a copy of production, so its events are not delivered")

// ResetCommand unblocks the workers of a copy, by deleting its events.
const ResetCommand = "outbox reset-copy --database-url URL"

// Protection says whether a database is production or a copy of it. An outbox belongs to the first
// Neon endpoint on which a worker runs, unless `outbox protect` has declared another.
type Protection struct {
	Production string // the endpoint that the outbox belongs to, or ""
	Server     string // this server's endpoint, or "" outside Neon
}

// ReadProtection reads production's endpoint and the server's.
func ReadProtection(ctx context.Context, q *eventsdb.Queries) (Protection, error) {
	endpoints, err := q.Endpoints(ctx)
	if err != nil {
		return Protection{}, fmt.Errorf("read events.outbox_meta: %w", err)
	}
	return Protection(endpoints), nil
}

// IsProduction reports whether the server is production's endpoint.
func (p Protection) IsProduction() bool { return p.Production != "" && p.Production == p.Server }

// IsCopy reports whether production's endpoint is known, and the server is another.
func (p Protection) IsCopy() bool { return p.Production != "" && p.Production != p.Server }

// String describes the protection. It returns "" if production's endpoint is not known.
func (p Protection) String() string {
	switch {
	case p.IsProduction():
		return fmt.Sprintf("Neon endpoint %q is the protected production", p.Server)
	case p.IsCopy() && p.Server == "":
		return fmt.Sprintf("Neon endpoint %q is production, and this server is not on Neon", p.Production)
	case p.IsCopy():
		return fmt.Sprintf("Neon endpoint %q is production, and this is %q", p.Production, p.Server)
	}
	return ""
}

// MoveCommand returns the command that unblocks the workers if production has moved to this server.
func (p Protection) MoveCommand() string {
	if p.Server == "" {
		return "outbox protect --off"
	}
	return "outbox protect"
}

// Advice gives both ways out of a copy, and says how to tell which one applies.
func (p Protection) Advice() string {
	return fmt.Sprintf("if production's services still connect to %q, this is a copy for tests: run `%s`, which deletes its events; "+
		"if they connect here, production has moved: run `%s`; "+
		"in a snapshot's preview that will become production, run neither, and finalize the restore",
		p.Production, ResetCommand, p.MoveCommand())
}

// Err returns [ErrCopy] with advice in a copy, and otherwise nil.
func (p Protection) Err() error {
	if !p.IsCopy() {
		return nil
	}
	return fmt.Errorf("%w: %s; %s", ErrCopy, p, p.Advice())
}
