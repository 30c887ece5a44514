package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// checkLogins reports the replicas that could not take over from a frozen one. It also says if the
// current role cannot see whether a worker is frozen.
func (e *Examination) checkLogins(ctx context.Context, o *status.Overview) error {
	if len(o.Workers.Owners) == 0 {
		return nil
	}
	checkGroup := func(ctx context.Context, g status.Group) error { return e.checkTakeover(ctx, &g.GroupWorkers) }
	var access []eventsdb.SessionAccessRow
	err := batch.Do(ctx,
		func(ctx context.Context) error { return batch.Each(ctx, o.Groups, checkGroup) },
		batch.With(&access, e.q.SessionAccess, eventsdb.SessionAccessParams{
			Roles:  []string{e.server.Role},
			Logins: directLogins(o.Workers.Owners),
		}),
	)
	hidden := slices.IndexFunc(access, func(a eventsdb.SessionAccessRow) bool { return !a.Sees })
	if hidden >= 0 {
		e.add("workers", ResultUnknown, e.monitorGrant(),
			"a worker of role %s is connected, but role %s does not see whether it hangs", access[hidden].Login, e.server.Role)
	}
	return err
}

// checkTakeover checks that each worker of g may see and terminate the sessions of its owners.
func (e *Examination) checkTakeover(ctx context.Context, g *status.GroupWorkers) error {
	params := eventsdb.SessionAccessParams{Logins: directLogins(g.Owners)}
	params.Roles = slices.Clone(params.Logins)
	for _, s := range g.StandingBy {
		params.Roles = append(params.Roles, s.User)
	}
	access, err := e.q.SessionAccess(ctx, params)
	denied := slices.DeleteFunc(access, func(a eventsdb.SessionAccessRow) bool { return a.Sees && a.Terminates })
	if err != nil || len(denied) == 0 {
		return err
	}

	grant := takeoverGrant(denied)
	advice := "Give all replicas the same login"
	if grant != "" {
		advice += ", or grant the following, which reaches other applications' sessions too"
	}
	// A note keeps the exit code, because two logins overlap in every rotation of credentials.
	e.add("workers", ResultNote, grant,
		"in group %s, a worker of role %s cannot take over if one of role %s hangs. %s (%s explains it)",
		g.Label(), denied[0].Role, denied[0].Login, advice, manual.URL+"roles.md#replicas-with-different-logins")
	return nil
}

// directLogins returns the login roles of the owners that are not pooled. The server itself ends
// the session of a frozen pooled worker.
func directLogins(owners []status.Owner) (logins []string) {
	for _, o := range owners {
		if !pgnames.Pooled(o.Application) {
			logins = append(logins, o.User)
		}
	}
	return logins
}

// takeoverGrant returns the SQL that permits the denied takeovers, or "" if there is none. denied
// must be sorted by role.
func takeoverGrant(denied []eventsdb.SessionAccessRow) string {
	var roles []string
	for _, a := range denied {
		if !a.Grantable {
			return ""
		}
		roles = append(roles, pgx.Identifier{a.Role}.Sanitize())
	}
	return fmt.Sprintf("GRANT pg_monitor, pg_signal_backend TO %s;", strings.Join(slices.Compact(roles), ", "))
}

// monitorGrant returns the SQL that lets the current role see all sessions. pg_read_all_stats would
// do, but a managed server's administrator may be unable to grant it.
func (e *Examination) monitorGrant() string {
	return fmt.Sprintf("GRANT pg_monitor TO %s;", pgx.Identifier{e.server.Role}.Sanitize())
}
