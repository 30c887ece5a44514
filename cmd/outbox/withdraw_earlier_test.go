package main

import "testing"

// upgradeFromLog leaves only what an earlier release would have stored about the actions so far,
// and then converts that.
func (s operatorStory) upgradeFromLog() {
	s.t.Helper()
	execSQL(s.t, s.db, `DELETE FROM events.outbox_stopped;
		UPDATE events.outbox_owed SET request = NULL, stopped_type = NULL;
		UPDATE events.outbox_action SET stored = false`)
	s.do("migrate up")
}

// withdrawWithMarker withdraws events, and adds the row that schema 28 logged before a withdrawal.
func (s operatorStory) withdrawWithMarker() (action string) {
	s.t.Helper()
	action = s.withdraw("")
	execSQL(s.t, s.db, `INSERT INTO events.outbox_action (id, done_at, verb, operator, about, outbox_ids, subscribers)
		SELECT id, done_at - interval '1 microsecond', 'withdraw-all', operator, about, '{}', '{}'
		FROM events.outbox_action WHERE verb = 'pass'`)
	return action
}

// The run that upgrades the schema also stores the actions that are only logged.
func TestLoggedWithdrawalIsStoredByAnUpgrade(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	s.withdrawWithMarker()
	s.do("migrate down --yes")
	s.upgradeFromLog()
	s.sendByFilters("mail", "skipping 1 withdrawn event")
	s.deploy("mail=Wrong", "")
}

// Before there were verbs for withdrawals, the log had only rows with the verb "pass".
func TestWithdrawalThatIsLoggedAsAPass(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	action := s.withdraw("")
	s.upgradeFromLog()
	s.sendByFilters("mail", "skipping 1 withdrawn event")
	s.deploy("mail=Wrong", "")
	s.do("dead retry --yes " + action)
	s.deploy("mail=Wrong", "1")
}

// An earlier release has replayed a discarded withdrawal, and an operator has passed it again.
func TestWithdrawalThatAnEarlierReplayHasQueued(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	s.do("dead discard --yes " + s.withdrawWithMarker())
	execSQL(t, s.db, "INSERT INTO events.outbox_owed SELECT id, 'app/mail', aggregate_type, aggregate_id, true FROM events.outbox")
	s.do("events pass 1 --yes")
	s.upgradeFromLog()
	s.sendByFilters("mail", "skipping 1 withdrawn event")
	s.deploy("mail=Wrong", "")
}

// The log does not say whether an earlier release's replay has sent a discarded event.
func TestDiscardBeforeAnEarlierReplayStaysStopped(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	s.do("dead discard --yes " + s.withdrawWithMarker())
	execSQL(t, s.db, `INSERT INTO events.outbox_action (verb, operator, about, outbox_ids, subscribers, replayed_since)
		VALUES ('replay', 'ana', 'app/mail', '{}', '{}', now() - interval '1 day')`)
	s.upgradeFromLog()
	s.sendByFilters("mail", "skipping 1 withdrawn event")
	s.deploy("mail=Wrong", "")
	s.answer(1, "mail", "discarded, withdrawn")
}
