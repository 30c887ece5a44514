package pgtest

import (
	"strings"
	"testing"
)

// Logins is a way to set up the login roles a and b of two replicas. Both are members of the role
// team, which has a worker's privileges.
type Logins struct {
	Name string
	// SQL refers to the roles as {a}, {b} and {team}.
	SQL string
	// Same makes both replicas log in as a.
	Same bool
	// A is what a may do with a session of b, and B is the reverse.
	A, B Access
}

// Access is what a role may do with another role's session.
type Access struct{ Sees, Terminates bool }

// TakesOver reports whether the access is enough to replace a frozen replica.
func (a Access) TakesOver() bool { return a.Sees && a.Terminates }

// AllLogins returns the set-ups that differ in who may see and terminate whose sessions.
func AllLogins() []Logins {
	const (
		setRole   = "ALTER ROLE {a} SET role = '{team}'; ALTER ROLE {b} SET role = '{team}'; "
		grantBoth = "GRANT pg_read_all_stats, pg_signal_backend TO "
	)
	full := Access{Sees: true, Terminates: true}
	sees := Access{Sees: true}
	terminates := Access{Terminates: true}
	var all []Logins
	for _, l := range []Logins{
		{Name: "one login", Same: true, A: full, B: full},
		{Name: "no grant"},
		{Name: "pg_read_all_stats", SQL: "GRANT pg_read_all_stats TO {team}", A: sees, B: sees},
		{Name: "pg_signal_backend", SQL: "GRANT pg_signal_backend TO {team}", A: terminates, B: terminates},
		{Name: "both grants", SQL: grantBoth + "{team}", A: full, B: full},
		{Name: "pg_monitor", SQL: "GRANT pg_monitor, pg_signal_backend TO {team}", A: full, B: full},
		{Name: "grants to one", SQL: grantBoth + "{a}", A: full},
		{Name: "one is a member of the other", SQL: "GRANT {b} TO {a}", A: full},
		{Name: "a superuser", SQL: "ALTER ROLE {b} SUPERUSER; " + grantBoth + "{team}", A: sees, B: full},
		{Name: "two superusers", SQL: "ALTER ROLE {a} SUPERUSER; ALTER ROLE {b} SUPERUSER", A: full, B: full},
	} {
		switched := l
		switched.Name += ", SET ROLE"
		switched.SQL = setRole + l.SQL
		all = append(all, l, switched)
	}
	// From PostgreSQL 16 on, NOINHERIT affects only later grants.
	noInherit := "REVOKE {team} FROM {a}; ALTER ROLE {a} NOINHERIT; GRANT {team} TO {a}; "
	return append(all, Logins{Name: "NOINHERIT, SET ROLE", SQL: noInherit + setRole + grantBoth + "{team}", B: full})
}

// AsReplicas sets up the roles of l, and returns copies of d that log in as them.
func (d *DB) AsReplicas(t testing.TB, l Logins) (a, b *DB) {
	t.Helper()
	team, _ := d.AsWorker(t)
	roleA, a := d.AsRole(t)
	roleB, b := d.AsRole(t)
	names := strings.NewReplacer("{a}", roleA, "{b}", roleB, "{team}", team)
	d.Exec(t, names.Replace("GRANT {team} TO {a}, {b}; "+l.SQL))
	if l.Same {
		return a, a
	}
	return a, b
}
