package session

import (
	"context"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Listen makes the session listen too, if it can. For a new event, its server process then wakes
// together with the listener's, and answers the fetch about 50 µs sooner. For retries, see
// [Session.Retried].
func (s *Session) Listen(ctx context.Context) error {
	if s.Hold != nil || !pgsession.DropsNotifications(s.conn.Config()) {
		return nil
	}
	err := s.Ask(ctx, "listen", func(ctx context.Context) error {
		for _, channel := range []string{pgnames.WakeChannel, pgnames.RetryChannel} {
			_, err := s.Pinned.Exec(ctx, "LISTEN "+channel)
			if err != nil {
				return err
			}
		}
		return nil
	})
	s.listens = err == nil
	if s.Refused(err) {
		return nil
	}
	return err
}

// HearsRetries reports whether [Session.Retried] can be relied on.
func (s *Session) HearsRetries() bool { return s.listens }

// Retried reports whether a dead letter may have become a retry since the last call. PostgreSQL
// sends pending notifications before it ends the answer to a statement. So after a fetch, this
// covers every retry that was committed before the fetched events were published.
func (s *Session) Retried() bool { return pgsession.TakeRetryNotice(s.conn) }
