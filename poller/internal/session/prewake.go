package session

import (
	"context"

	"github.com/outbox/outbox/internal/lib/pgnames"
	"github.com/outbox/outbox/internal/lib/pgsession"
)

// Prewake makes the session listen for events too. Its server process then wakes together with the
// listener's, and answers the fetch about 50 µs sooner. Nothing depends on these notifications.
func (s *Session) Prewake(ctx context.Context) error {
	if s.Hold != nil || !pgsession.DropsNotifications(s.conn.Config()) {
		return nil
	}
	err := s.Ask(ctx, "listen", func(ctx context.Context) error {
		_, err := s.Pinned.Exec(ctx, "LISTEN "+pgnames.WakeChannel)
		return err
	})
	if s.Refused(err) {
		return nil
	}
	return err
}
