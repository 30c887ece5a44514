package schema

import (
	"context"
	"errors"
	"fmt"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// ErrCopy means that `outbox protect` has declared another Neon endpoint to be production.
var ErrCopy = errors.New("this database is a copy of production, so its events are not delivered")

// ResetCommand unblocks the workers of a copy, by deleting its events.
const ResetCommand = "outbox reset-copy --database-url URL"

// Protection says whether a database is production or a copy of it.
type Protection struct {
	Production string // the Neon endpoint that `outbox protect` has declared, or ""
	Server     string // this server's endpoint, or "" outside Neon
}

// ReadProtection reads the declaration and the server's endpoint.
func ReadProtection(ctx context.Context, q *eventsdb.Queries) (Protection, error) {
	endpoints, err := q.Endpoints(ctx)
	if err != nil {
		return Protection{}, fmt.Errorf("read events.outbox_meta: %w", err)
	}
	return Protection(endpoints), nil
}

// IsProduction reports whether the server is the declared endpoint.
func (p Protection) IsProduction() bool { return p.Production != "" && p.Production == p.Server }

// IsCopy reports whether production is declared, and the server is not that endpoint.
func (p Protection) IsCopy() bool { return p.Production != "" && p.Production != p.Server }

// String describes the protection. It returns "" for an undeclared database outside Neon.
func (p Protection) String() string {
	switch {
	case p.IsProduction():
		return fmt.Sprintf("Neon endpoint %q is the protected production", p.Server)
	case p.IsCopy() && p.Server == "":
		return fmt.Sprintf("Neon endpoint %q is production, and this server is not on Neon", p.Production)
	case p.IsCopy():
		return fmt.Sprintf("Neon endpoint %q is production, and this is %q", p.Production, p.Server)
	case p.Server != "":
		return fmt.Sprintf("Neon endpoint %q is not protected: if it is production, run `outbox protect`, "+
			"so that its branches do not deliver its events", p.Server)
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

// Err returns [ErrCopy] with advice in a copy, and otherwise nil.
func (p Protection) Err() error {
	if !p.IsCopy() {
		return nil
	}
	return fmt.Errorf("%w: %s; if production has moved here, run `%s`; in a copy for tests, run `%s`, which deletes its events",
		ErrCopy, p, p.MoveCommand(), ResetCommand)
}

// CheckEndpoint returns [ErrCopy] if production is declared, and the server is not that endpoint.
func CheckEndpoint(ctx context.Context, q *eventsdb.Queries) error {
	protection, err := ReadProtection(ctx, q)
	if err != nil {
		return err
	}
	return protection.Err()
}
