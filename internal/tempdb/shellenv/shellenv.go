// Package shellenv keeps the shell's settings for another database away from a temporary one.
//
// A connection URL cannot do that. lib/pq refuses PGCHANNELBINDING whatever the URL says, and lets
// PGSERVICE and PGHOSTADDR replace the URL's host. pgx reads PGSERVICE even if the URL has an empty
// service. So the variables must be absent while clients parse the URL.
package shellenv

import (
	"os"
	"strings"
	"sync"
)

// Login lists the variables for an address and its credentials. [Hide] keeps them, because they do
// not affect a complete URL, and a test may need them for another server.
var Login = strings.Fields(`PGHOST PGPORT PGDATABASE PGUSER PGPASSWORD PGPASSFILE
	PGSSLMODE PGSSLROOTCERT PGSSLCERT PGSSLKEY PGSSLPASSWORD`)

// Settings lists the other variables that pgx, lib/pq, libpq or a worker reads. The two names that
// begin with SSLPG are lib/pq's spelling.
var Settings = strings.Fields(`PGHOSTADDR PGSERVICE PGSERVICEFILE PGSYSCONFDIR PGLOCALEDIR
	PGTARGETSESSIONATTRS PGLOADBALANCEHOSTS PGCONNECT_TIMEOUT PGMINPROTOCOLVERSION PGMAXPROTOCOLVERSION
	PGOPTIONS PGAPPNAME PGTZ PGDATESTYLE PGGEQO PGCLIENTENCODING
	PGCHANNELBINDING PGREQUIREAUTH PGREQUIREPEER PGOAUTHCAFILE
	PGGSSENCMODE PGGSSDELEGATION PGGSSLIB PGKRBSRVNAME PGREALM
	PGREQUIRESSL PGSSLNEGOTIATION PGSSLCERTMODE PGSSLSNI PGSSLCOMPRESSION PGSSLCRL PGSSLCRLDIR
	PGSSLMINPROTOCOLVERSION PGSSLMAXPROTOCOLVERSION SSLPGMINPROTOCOLVERSION SSLPGMAXPROTOCOLVERSION
	OUTBOX_DEBUG_STEP`)

var (
	mu      sync.Mutex
	callers int                   // the calls of Hide that have not restored yet
	hidden  = map[string]string{} // the values to restore
)

// Hide removes the [Settings] from the environment of this process. They return when all callers
// have called restore.
func Hide() (restore func()) {
	mu.Lock()
	defer mu.Unlock()
	callers++
	for _, name := range Settings {
		hide(name)
	}
	for _, name := range Login {
		if os.Getenv(name) == "" { // lib/pq refuses an empty PGPORT or PGSSLMODE.
			hide(name)
		}
	}
	// With this value, clients refuse every sslmode but verify-full, even on a Unix socket.
	if os.Getenv("PGSSLROOTCERT") == "system" {
		hide("PGSSLROOTCERT")
	}
	return release
}

func hide(name string) {
	if value, set := os.LookupEnv(name); set {
		hidden[name] = value
		_ = os.Unsetenv(name) // It fails only for a malformed name.
	}
}

func release() {
	mu.Lock()
	defer mu.Unlock()
	callers--
	if callers > 0 {
		return
	}
	for name, value := range hidden {
		_ = os.Setenv(name, value) // The environment has had this pair before.
	}
	clear(hidden)
}
