package testdb

import (
	"os"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/tempdb/shellenv"
)

// URLVariable names the environment variable that selects a running server.
const URLVariable = "OUTBOX_TEST_DATABASE_URL"

// Instead is the advice for a test whose temporary server does not start.
const Instead = "set " + URLVariable + " to its URL"

// HideVariables is [shellenv.Hide], unless [URLVariable] has a URL without a host. Such a URL asks
// for the server that the variables describe.
func HideVariables() (restore func()) {
	s, err := newServer(os.Getenv(URLVariable))
	if err == nil && s.admin.Host == "" && !s.admin.Query().Has("host") {
		return func() {}
	}
	return shellenv.Hide()
}

// loginVariables names, for an error message, the variables that can complete [URLVariable].
func loginVariables() string {
	set := slices.DeleteFunc(slices.Clone(shellenv.Login), func(name string) bool { return os.Getenv(name) == "" })
	if len(set) == 0 {
		return ""
	}
	return " (with defaults from " + strings.Join(set, ", ") + ")"
}
