package pgsession

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// LoginBackoff limits a worker's logins at one address after the server has rejected one, because a
// pooler can block an IP address that keeps failing. Between the tries of its [loginSchedule], a
// login fails at once with the server's last rejection. So the callers keep their own retry loops,
// and report the true cause. Any other answer of the server ends the backoff.
//
// A nil LoginBackoff limits nothing.
type LoginBackoff struct {
	// Credentials returns a text that differs if the next login would use other credentials. It is
	// called only during a backoff.
	Credentials func(context.Context) (string, error)

	mu        sync.Mutex
	rejection error // nil unless logins are backing off
	schedule  loginSchedule
}

// admittedKey marks the context of a login that [LoginBackoff.Try] has let through a backoff.
type admittedKey struct{}

// Try calls login, unless it has to wait. In that case Try returns the last rejection.
func (b *LoginBackoff) Try(ctx context.Context, login func(context.Context) error) error {
	if b.lastRejection() == nil {
		err := login(ctx)
		b.recordRejection(err)
		return err
	}
	credentials, err := b.Credentials(ctx)
	if err != nil {
		return err
	}
	if err := b.admit(credentials); err != nil {
		return err
	}
	err = login(context.WithValue(ctx, admittedKey{}, true))
	b.recordTry(err)
	return err
}

// BeforeConnect is the hook for a pool that only the worker uses. During a backoff, it also stops
// the logins that bypass [LoginBackoff.Try], such as those that keep a pool at its minimum size.
func (b *LoginBackoff) BeforeConnect(ctx context.Context, _ *pgx.ConnConfig) error {
	if ctx.Value(admittedKey{}) != nil {
		return nil
	}
	return b.lastRejection()
}

func (b *LoginBackoff) lastRejection() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.rejection
}

func (b *LoginBackoff) admit(credentials string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	admitted := b.schedule.admit(credentials, time.Now())
	if admitted {
		return nil
	}
	return b.rejection
}

// recordRejection begins a backoff if err is a rejection, and none is in progress.
func (b *LoginBackoff) recordRejection(err error) {
	if b == nil || err == nil || !errtext.LoginRejected(err) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.rejection == nil {
		b.schedule = newLoginSchedule(time.Now())
	}
	b.rejection = err
}

// recordTry records the result of a login that admit has let through.
func (b *LoginBackoff) recordTry(err error) {
	if errtext.LoginRejected(err) {
		b.recordRejection(err)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil || errtext.LoginFailed(err) && !errtext.Interrupted(err) {
		b.rejection = nil
	} else {
		b.schedule.refund()
	}
}

type (
	poolBackoffKey struct{}
	poolBackoff    struct {
		backoff *LoginBackoff
		pools   []*pgxpool.Pool
	}
)

// WithLoginBackoff returns a context in which b limits the logins that this package causes for the
// given pools. A service's pool cannot get a hook, and the service's own use of it is not limited.
func WithLoginBackoff(ctx context.Context, b *LoginBackoff, pools ...*pgxpool.Pool) context.Context {
	return context.WithValue(ctx, poolBackoffKey{}, poolBackoff{b, pools})
}

// loginBackoffOf returns the backoff that ctx has for pool, or nil.
func loginBackoffOf(ctx context.Context, pool Pool) *LoginBackoff {
	if spared, ok := pool.(*sparedPool); ok {
		pool = spared.shared
	}
	limited, _ := ctx.Value(poolBackoffKey{}).(poolBackoff)
	if plain, ok := pool.(*pgxpool.Pool); ok && slices.Contains(limited.pools, plain) {
		return limited.backoff
	}
	return nil
}
