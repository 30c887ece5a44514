package sink

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink/cloudevent"
)

// Stdout writes each event as one line of CloudEvents JSON to a stream. It is safe for concurrent
// use.
//
// # Back pressure
//
// If the reader of a pipe pauses, Handle blocks, without a timeout and without using up an attempt:
// see [dispatch.BackPressured]. Do not subscribe this sink with a timeout. A handler that wraps it
// must implement BackPressure too.
//
// # Write errors
//
// The first failed write closes the sink permanently, because a part of the line may have been
// written. Watch [Stdout.Closed], and then cancel the handlers and exit. Until then, every call of
// Handle blocks until its context ends, because an error would cost each event an attempt.
//
// A write to a broken pipe on file descriptor 1 kills a Go program with SIGPIPE. So a program that
// uses this sink on os.Stdout calls signal.Ignore(syscall.SIGPIPE) first.
type Stdout struct {
	w         io.Writer
	source    string
	writeLock chan struct{} // holds one token while a line is being written
	closed    chan struct{}
	err       error // set before closed is closed
}

var _ dispatch.BackPressured = (*Stdout)(nil)

// NewStdout returns a sink that writes to w, with one Write for each event. If w has a method
// Flush() error, it is called after each Write. source is the CloudEvents source: see
// [cloudevent.CheckSource].
func NewStdout(w io.Writer, source string) (*Stdout, error) {
	if w == nil {
		return nil, errors.New("stdout sink: no writer given")
	}
	if err := cloudevent.CheckSource(source); err != nil {
		return nil, fmt.Errorf("stdout sink: %w", err)
	}
	return &Stdout{
		w:         w,
		source:    source,
		writeLock: make(chan struct{}, 1),
		closed:    make(chan struct{}),
	}, nil
}

// Closed returns a channel that is closed when a write has failed.
func (s *Stdout) Closed() <-chan struct{} { return s.closed }

// Err returns the error of the failed write, or nil.
func (s *Stdout) Err() error {
	select {
	case <-s.closed:
		return s.err
	default:
		return nil
	}
}

// BackPressure returns true: see [dispatch.BackPressured].
func (s *Stdout) BackPressure() bool { return true }

// String returns "stdout".
func (s *Stdout) String() string { return "stdout" }

// Subscriber returns "stdout".
func (s *Stdout) Subscriber() string { return "stdout" }

// Handle writes e, and returns nil once the whole line is written. If ctx ends first, Handle
// returns an error that wraps the context's error. A write in progress continues in the background.
func (s *Stdout) Handle(ctx context.Context, e *event.Event) error {
	if err := cloudevent.CheckAttributes(e); err != nil {
		return err
	}
	line := append(cloudevent.Append(nil, s.source, e), '\n')

	select {
	case s.writeLock <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("wait to write to stdout: %w", ctx.Err())
	}
	// Write in a goroutine, because a Write to a full pipe cannot be interrupted.
	written := make(chan error, 1)
	go func() {
		err := s.write(line)
		<-s.writeLock
		written <- err
	}()

	select {
	case err := <-written:
		if err == nil {
			return nil
		}
		<-ctx.Done()
		return fmt.Errorf("%w (%w)", err, ctx.Err())
	case <-ctx.Done():
		return fmt.Errorf("write to stdout: %w", ctx.Err())
	}
}

// write writes and flushes a line, and closes the sink if that fails. The caller must hold
// writeLock.
func (s *Stdout) write(line []byte) error {
	if s.err != nil {
		return s.err
	}
	n, err := s.w.Write(line)
	if err == nil && n < len(line) {
		err = io.ErrShortWrite
	}
	if f, ok := s.w.(interface{ Flush() error }); ok && err == nil {
		err = f.Flush()
	}
	if err != nil {
		s.err = fmt.Errorf("write to stdout: %w", err)
		close(s.closed)
	}
	return s.err
}
