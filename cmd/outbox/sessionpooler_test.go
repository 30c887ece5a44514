package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestPoolerThatRenamesSessions(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	pooler := db.At(db.LikeSupavisor(t))
	worker := start(t, pooler, nil, "run", "--sink", "stdout")
	worker.stderr.waitFor(t, contains(`"ready"`))
	insert(t, db, 1)
	worker.stdout.waitFor(t, lines(1))

	var status struct{ Workers status.Workers }
	err := json.Unmarshal([]byte(outboxOn(t, pooler, "status", "-o", "json").succeeds(t).stdout), &status)
	if w := status.Workers; err != nil || len(w.Owners) != 1 || w.Owners[0].Destination != "stdout" || w.Listeners == 0 {
		t.Errorf("status finds %+v (%v)", w, err)
	}
	if wrong := doctorFindings(t, outboxOn(t, pooler, "doctor", "-o", "json")); len(wrong) > 0 {
		t.Errorf("the doctor finds %+v", wrong)
	}
}

func TestAddressOfSeveralDatabases(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	other := pgtest.EmptyDatabase(t)
	balancer := db.At(db.Rewritten(t, func(startup map[string]string) {
		if name := startup["application_name"]; strings.HasPrefix(name, "outbox/owner") || name == "outbox/doctor shop" {
			startup["database"] = other.Name
		}
	}))
	const want = "two connections to the same address have reached different databases"
	outboxOn(t, balancer, "run", "--sink", "discard").fails(t, cli.ExitFailure, want)
	wrong := outboxOn(t, db.At(balancer.URL+"&application_name=shop"), "doctor", "-o", "json")
	if !strings.Contains(wrong.stdout, "DATABASE_URL: "+want) {
		t.Errorf("the doctor says %+v", wrong)
	}
}
