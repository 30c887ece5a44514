package deploys

import (
	"fmt"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/specified"
	"github.com/outbox/outbox/internal/operate/status"
)

// readTable returns a snapshot of events.outbox. It then judges the bookings, so the model knows
// each booking that has led to the snapshot.
func (p *player) readTable() (*specified.Table, error) {
	table, err := specified.Read(p.ctx, p.db.Pool, time.Time{})
	if err != nil {
		return nil, err
	}
	return table, p.judgeBookings(nil)
}

// checkTable checks the rules for events.outbox that hold at every moment.
func (p *player) checkTable() error {
	table, err := p.readTable()
	if err != nil {
		return err
	}
	err = table.Check()
	if err != nil {
		return fmt.Errorf("%w: %w", errTable, err)
	}
	err = p.judgeRows(table, p.forbids)
	if err != nil {
		return err
	}
	var hidden []int64
	err = p.db.Pool.QueryRow(p.ctx, `SELECT array_agg(outbox_id) FROM events.outbox_owed
		WHERE stopped_type IS NOT NULL AND (next_retry_at < 'infinity' OR request IS NOT NULL
			OR NOT EXISTS (SELECT FROM events.outbox_stop(subscriber, outbox_id)))`).Scan(&hidden)
	if err != nil {
		return err
	}
	if len(hidden) > 0 {
		return fmt.Errorf("%w: events %v have a stopped_type, but are no stopped first deliveries", errTable, hidden)
	}
	var published []int64
	for _, row := range table.Rows {
		if row.InArchivable {
			published = append(published, row.ID)
		}
	}
	return p.checkAudit(published)
}

// judgeRows returns an error for the first row for which objection returns a fact.
func (p *player) judgeRows(table *specified.Table, objection func(*event, specified.Row) string) error {
	for _, row := range table.Rows {
		if truth := objection(p.events[row.ID], row); truth != "" {
			return fmt.Errorf("%w: %s, but %s", errTable, row, truth)
		}
	}
	return nil
}

// forbids returns the fact that makes a row false at any moment, or "".
func (p *player) forbids(e *event, row specified.Row) string {
	for _, s := range p.model.all() {
		if s.holds(e) && !row.InBacklog {
			return "its first delivery to " + s.name + " is outstanding"
		}
	}
	switch {
	case !row.InBacklog && p.isUnwanted(e):
		return "nobody has wanted it, or discarded it"
	case row.Columns.Count >= 10 && !e.mayHaveDied():
		return "it has never been a dead letter"
	case row.Columns.Count > 0 && !e.mayHaveDied() && !e.faulty:
		return "it has never failed"
	}
	return ""
}

// isUnwanted reports whether no release has had the type of e, and no operator has discarded e.
func (p *player) isUnwanted(e *event) bool {
	return p.relay == nil && !e.discarded && !slices.ContainsFunc(p.replicas, func(r *replica) bool { return r.release.wants(e.eventType) })
}

// checkFailures checks that the plain queries find the failures that the model knows, and those
// that the overview counts.
func (p *player) checkFailures(overview *status.Overview) error {
	table, err := p.readTable()
	if err != nil {
		return err
	}
	err = table.CompareFailures(overview)
	if err != nil {
		return fmt.Errorf("%w: %w", errTable, err)
	}
	return p.judgeRows(table, func(e *event, row specified.Row) string {
		for _, s := range p.model.all() {
			isDead := s.debts[e].dead && !e.retried || s.withdrawn[e] != nil
			fails := e.failed && e.defect.failsFor(s.name) && p.model.reaches(s, e)
			switch {
			case !s.holds(e):
			case isDead && !(row.InDead && row.Columns.IsDead()):
				return "it is a dead letter of " + s.name
			case fails && (row.Columns.Error == "" || !row.InRetrying && !row.InDead):
				return "it fails for " + s.name
			}
		}
		return ""
	})
}

// checkRest checks the table of a working group whose deliveries have ended. It can take until the
// stamper's next review to become true, so a history waits for it only at its end.
func (p *player) checkRest() error {
	table, err := p.readTable()
	if err != nil {
		return err
	}
	err = p.judgeRows(table, func(e *event, row specified.Row) string {
		isOwed := slices.ContainsFunc(p.model.all(), func(s *subscriber) bool { return p.model.mayLack(s, e) })
		switch {
		case row.InBacklog && !isOwed && (e.booked || p.relay != nil):
			return "nobody waits for it"
		case row.InBacklog && len(row.Failures) == 0 && !isOwed:
			return "it is neither owed nor dead"
		case !row.InDead && p.isUnwanted(e):
			return "it has no subscriber"
		case row.InBacklog && !row.InDead && row.IsUnclaimed() && !p.isClaimed(e):
			return "no standby wants it"
		}
		return ""
	})
	if err != nil {
		return err
	}
	overview, err := status.Look(p.ctx, p.db.Pool)
	if err != nil {
		return refused(err)
	}
	err = table.CompareStatus(overview)
	if err != nil {
		return fmt.Errorf("%w: %w", errTable, err)
	}
	return nil
}

// checkAudit checks that the audit has a copy of each of the events.
func (p *player) checkAudit(ids []int64) error {
	if !p.config.Audit {
		return nil
	}
	var copied []int64
	err := p.db.Pool.QueryRow(p.ctx, "SELECT array_agg(outbox_id) FROM audit.events").Scan(&copied)
	if err != nil {
		return err
	}
	for _, id := range ids {
		if e := p.events[id]; e.audited && !slices.Contains(copied, id) {
			return fmt.Errorf("%w: %s", errAudit, e)
		}
	}
	return nil
}

// isClaimed reports whether a registered subscriber or a running standby has the type of e. A
// replica that has lost its sessions announces its types again at an unknown moment.
func (p *player) isClaimed(e *event) bool {
	return p.relay != nil ||
		slices.ContainsFunc(p.model.all(), func(s *subscriber) bool { return s.types[e.eventType] }) ||
		slices.ContainsFunc(p.in(alive), func(r *replica) bool { return !r.wasCut && r.release.wants(e.eventType) })
}

// noteUnclaimed notes the events that can now become dead letters for lack of a subscriber.
func (p *player) noteUnclaimed() {
	for _, e := range p.model.events {
		e.stranded = e.stranded || !p.isClaimed(e)
	}
}
