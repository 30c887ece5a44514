package nats

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	client "github.com/nats-io/nats.go"
)

// denials tracks recent permission violations, so that a forbidden request fails at once instead of
// timing out. The server never replies to such a request. It only sends the connection an
// asynchronous error that names the subject.
type denials struct {
	mu       sync.Mutex
	subjects map[string]denial
	latest   denial
	sweptAt  time.Time     // when old entries were last removed from subjects
	next     chan struct{} // closed at the next denial; nil if there are no waiters
}

type denial struct {
	err error
	at  time.Time
}

// record inspects an asynchronous error. If the error denies a publish, record wakes the waiters
// and returns the subject. Otherwise it returns "".
func (d *denials) record(err error) string {
	_, rest, _ := strings.Cut(err.Error(), "Publish to ")
	quoted, _ := strconv.QuotedPrefix(rest)
	subject, _ := strconv.Unquote(quoted)
	if subject == "" || !errors.Is(err, client.ErrPermissionViolation) {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if d.subjects == nil {
		d.subjects = make(map[string]denial)
	}
	if now.Sub(d.sweptAt) > responseTimeout {
		maps.DeleteFunc(d.subjects, func(_ string, old denial) bool { return old.at.Before(d.sweptAt) })
		d.sweptAt = now
	}
	d.latest = denial{err, now}
	d.subjects[subject] = d.latest
	if d.next != nil {
		close(d.next)
		d.next = nil
	}
	return subject
}

// anySubject stands for all subjects in [denials.since] and [denials.guard].
const anySubject = ""

// since returns the server's error if subject was denied at or after sent. Otherwise it returns a
// channel that is closed at the next denial of any subject.
func (d *denials) since(sent time.Time, subject string) (<-chan struct{}, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	last := d.subjects[subject]
	if subject == anySubject {
		last = d.latest
	}
	if !last.at.Before(sent) {
		return nil, last.err
	}
	if d.next == nil {
		d.next = make(chan struct{})
	}
	return d.next, nil
}

// guard runs request. If the server denies subject meanwhile, guard cancels the request and returns
// the denial.
func (d *denials) guard(ctx context.Context, subject string, request func(context.Context) error) error {
	return d.guardSince(ctx, time.Now(), subject, request)
}

// guardSince is like [denials.guard], but considers all denials from the time sent onward.
func (d *denials) guardSince(ctx context.Context, sent time.Time, subject string, request func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- request(ctx) }()
	for {
		next, err := d.since(sent, subject)
		if err != nil {
			cancel()
			<-done
			return err
		}
		select {
		case err := <-done:
			return err
		case <-next:
		}
	}
}

// replyDenial returns an explanatory error if err denies a subscription, and nil otherwise. The
// sink subscribes only to replies, so it can then receive no acknowledgements.
func replyDenial(err error) error {
	if !errors.Is(err, client.ErrPermissionViolation) || !strings.Contains(err.Error(), "Subscription to ") {
		return nil
	}
	return fmt.Errorf("the user cannot receive replies: let it subscribe to _INBOX.>: %w", err)
}

// checkReplyPermission returns an error if the server has denied the subscription to replies. The
// client never retries a denied subscription, so this also forces a reconnect, in case the
// permission has been granted since.
func (s *natsSink) checkReplyPermission() error {
	session := s.session.Load()
	reason := session.repliesDenied.Load()
	if reason == nil {
		return nil
	}
	session.reconnect.Do(func() {
		s.disconnectReason.Store((*reason).Error())
		_ = s.conn.ForceReconnect()
	})
	return *reason
}
