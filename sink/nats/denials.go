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

// denials has the subjects that the server has lately forbidden. The server does not answer such a
// message. It sends an error to the connection, which names the subject.
type denials struct {
	mu       sync.Mutex
	subjects map[string]denial
	latest   denial
	swept    time.Time
	next     chan struct{} // closed at the next denial; nil: nobody waits
}

type denial struct {
	err error
	at  time.Time
}

// note takes in an error of the connection. It returns the forbidden subject, or "".
func (d *denials) note(err error) string {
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
	if now.Sub(d.swept) > answerWithin {
		maps.DeleteFunc(d.subjects, func(_ string, old denial) bool { return old.at.Before(d.swept) })
		d.swept = now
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

// since returns the server's error if it has forbidden a subject since a time. Else it returns a
// channel that says when to ask again.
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

// guard makes a request, and ends it if the server forbids its subject.
func (d *denials) guard(ctx context.Context, subject string, request func(context.Context) error) error {
	return d.guardSince(ctx, time.Now(), subject, request)
}

// guardSince is [denials.guard], and also heeds the denials since an earlier time.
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

// forbiddenAnswers returns a reason if an error of the connection forbids a subscription, or nil.
// The sink subscribes only to answers.
func forbiddenAnswers(err error) error {
	if !errors.Is(err, client.ErrPermissionViolation) || !strings.Contains(err.Error(), "Subscription to ") {
		return nil
	}
	return fmt.Errorf("the user gets no answers: let it subscribe to _INBOX.>: %w", err)
}

// whyDeaf returns why the user gets no answers, or nil. The client does not repeat a forbidden
// subscription, so whyDeaf makes a new connection: the user may have the right by then.
func (s *Sink) whyDeaf() error {
	session := s.session.Load()
	reason := session.deaf.Load()
	if reason == nil {
		return nil
	}
	session.reconnect.Do(func() {
		s.reason.Store((*reason).Error())
		_ = s.conn.ForceReconnect()
	})
	return *reason
}
