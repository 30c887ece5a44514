package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/manual"
)

// TestMigrateRoles pipes the printed script into psql. TestRoles in package db checks each grant.
func TestMigrateRoles(t *testing.T) {
	t.Parallel()
	program := installed.Program(t, "psql")
	server := pgtest.Cluster(t) // a separate server, because all databases share its roles
	urlOf := func(role string) string { return server.URL("postgres") + "&user=" + role }
	psql := func(role, script string) {
		t.Helper()
		command := exec.CommandContext(t.Context(), program, "-X", "-1", "-v", "ON_ERROR_STOP=1", "-f", "-", urlOf(role))
		command.Stdin = strings.NewReader(script)
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("psql as %s: got %v, want success:\n%s", role, err, output)
		}
	}
	as := func(role string) []string { return []string{"DATABASE_URL=" + urlOf(role)} }

	psql("postgres", documented.Code(t, "../../docs/roles.md")["Roles"]["sql"])
	execute(t, "", as("outbox_owner"), "migrate", "up").succeeds(t)
	commands := map[string][]string{
		"outbox_worker":   {"run", "--group", "billing", "--sink", "discard", "--dry-run"},
		"outbox_operator": {"archive"},
		"outbox_viewer":   {"events", "list"},
	}
	for role, args := range commands {
		execute(t, "", as(role), args...).fails(t, cli.ExitFailure, "`outbox migrate roles`", manual.URL+"roles.md ")
	}

	script := execute(t, "", nil, "migrate", "roles").succeeds(t).stdout
	psql("outbox_owner", script)
	psql("outbox_owner", script) // It is safe to repeat.

	psql("outbox_publisher", "SELECT events.publish('customer', 42, 'Renamed')")
	for role, args := range commands {
		execute(t, "", as(role), args...).succeeds(t)
	}

	for _, role := range []string{"outbox_publisher", "outbox_operator", "outbox_viewer"} {
		report := execute(t, "", as(role), "doctor").stdout
		if !strings.Contains(report, "role "+role+" is not set up for a worker") || strings.Contains(report, " ON events.") {
			t.Errorf("doctor as %s: want a hint to connect as a worker, and none of its grants, got:\n%s", role, report)
		}
	}
}
