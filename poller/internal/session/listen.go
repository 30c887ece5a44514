package session

import (
	"context"

	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Listen subscribes the session to the notifications for new events and retries, if the connection
// allows it. The worker has a separate listener, but listening here too has two benefits. The
// backend process is already awake when the fetch arrives, which saves about 50 µs. And it enables
// [Session.TakeRetryNotice].
func (s *Session) Listen(ctx context.Context) error {
	if s.Hold != nil || !pgsession.DropsNotifications(s.conn.Config()) {
		return nil
	}
	err := s.Run(ctx, "listen", func(ctx context.Context) error {
		for _, channel := range []string{pgnames.WakeChannel, pgnames.RetryChannel} {
			if _, err := s.Pinned.Exec(ctx, "LISTEN "+channel); err != nil {
				return err
			}
		}
		return nil
	})
	s.listening = err == nil
	if s.Rejected(err) {
		return nil
	}
	return err
}

// ListensForRetries reports whether [Session.TakeRetryNotice] is reliable.
func (s *Session) ListensForRetries() bool { return s.listening }

// TakeRetryNotice reports whether a dead letter may have become a retry since the last call.
// PostgreSQL sends pending notifications before it completes a response. After a fetch, the result
// therefore covers every retry that was committed before the fetched events were inserted.
func (s *Session) TakeRetryNotice() bool { return pgsession.TakeRetryNotice(s.conn) }
