package poller

import (
	"context"
	"slices"
	"time"

	"github.com/outbox/outbox/internal/lib/manual"
)

const (
	// sequenceIntervalBusy is the minimum time between two reads of the id sequence while events
	// are frequent.
	sequenceIntervalBusy = 250 * time.Millisecond
	// sequenceInterval applies instead while a gap lasts, or publishers contend.
	sequenceInterval = 20 * time.Millisecond
)

// needsSequenceRead reports whether to read the id sequence and its lock holders. Such a read lets
// the cursors stop rechecking gaps, the ids that they have passed without seeing a row. It costs
// the server more than a fetch.
//
// While events are frequent there is nearly always a gap, but a commit soon fills it. Only a
// lasting gap, such as one left by a rollback, needs an early read. The worker that operates the
// gate reads even without gaps, to see whether publishers are contending for the NOTIFY lock.
func (l *fetchLoop) needsSequenceRead(readers []*reader, now time.Time) bool {
	wanted := l.sequenceReadPending
	if !l.pace.Open && !l.pace.Frequent {
		return wanted
	}
	interval := sequenceIntervalBusy
	if l.pace.Contended() || slices.ContainsFunc(readers, func(r *reader) bool { return r.cursor.HasLastingGap() }) {
		interval = sequenceInterval
	}
	sampling := l.pace.Contended() || !l.pace.Open && l.held.leads()
	return (wanted || sampling) && now.Sub(l.sequenceReadAt) >= l.pace.Fleet.Stretch(interval)
}

// readSequence reads the id sequence to advance the watermarks, the ids below which no more events
// can appear. If the sequence was set back, new events get ids below the cursors, so the readers
// start again from the beginning.
func (l *fetchLoop) readSequence(ctx context.Context, readers []*reader) error {
	sequence, err := l.source.Sequence(ctx)
	if err != nil {
		return err
	}
	l.sequenceReadAt = time.Now()
	l.emptyWake = false
	l.sequenceReadPending = false
	l.pace.RecordContention(l.sequenceReadAt, sequence.Notifying)
	reusesIDs := false
	var delayed []*reader
	for _, r := range l.readers {
		if !r.cursor.NeedsSequenceRead() && !slices.Contains(readers, r) {
			continue
		}
		above := !l.warnedAboveSequence && r.cursor.AboveSequence(sequence.LastValue)
		if above {
			l.warnedAboveSequence = true
			l.log.Warn().Int64("event_id", r.cursor.Position()).Int64("sequence", sequence.LastValue).
				Msg("ids_above_sequence: each fetch reads these events again; see " + manual.URL + "operations.md#ids-above-the-sequence")
		}
		setBack := r.cursor.RecordSequence(sequence.LastValue, sequence.Holders)
		r.behind = r.behind || setBack
		reusesIDs = reusesIDs || above || setBack
		if len(r.cursor.SlowHolders()) > 0 {
			delayed = append(delayed, r)
		}
	}
	if reusesIDs {
		if err := l.source.ForgetCheckpoints(ctx, sequence.LastValue); err != nil {
			return err
		}
	}
	return l.detachSlowHolders(ctx, delayed)
}

// detachSlowHolders stops the watermarks of readers from waiting for long-running transactions.
func (l *fetchLoop) detachSlowHolders(ctx context.Context, readers []*reader) error {
	if len(readers) == 0 {
		return nil
	}
	var slow []string
	for _, r := range readers {
		slow = append(slow, r.cursor.SlowHolders()...)
	}
	slices.Sort(slow)
	xids, err := l.source.Transactions(ctx, slices.Compact(slow))
	if err != nil {
		return err
	}
	for _, r := range readers {
		r.cursor.Detach(xids)
	}
	return nil
}
