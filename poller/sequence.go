package poller

import (
	"context"
	"slices"
	"time"
)

const (
	// sequenceInterval is the minimum time between two reads of the id sequence while events are
	// frequent.
	sequenceInterval = 20 * time.Millisecond
	// sequenceIntervalBusy applies instead under load, as long as all gaps are filled quickly.
	sequenceIntervalBusy = 250 * time.Millisecond
)

// needsSequenceRead reports whether to read the id sequence and its lock holders. Such a read lets
// the cursors stop rechecking gaps, the ids that they have passed without seeing a row. It costs
// the server more than a fetch.
//
// Under load there is nearly always a gap, but a commit soon fills it. Only a lasting gap, such as
// one left by a rollback, needs an early read. While notifications are frequent, the read is useful
// even without gaps: it shows whether publishers are contending for the NOTIFY lock.
func (l *fetchLoop) needsSequenceRead(readers []*reader, now time.Time) bool {
	intervalPassed := now.Sub(l.sequenceReadAt) >= sequenceInterval
	wanted := slices.ContainsFunc(readers, func(r *reader) bool { return r.cursor.NeedsSequenceRead() })
	if !l.pace.Open {
		return wanted || l.pace.Frequent && intervalPassed
	}
	lastingGap := slices.ContainsFunc(readers, func(r *reader) bool { return r.cursor.HasLastingGap() })
	return wanted && (lastingGap && intervalPassed || now.Sub(l.sequenceReadAt) >= sequenceIntervalBusy)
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
	l.pace.RecordContention(l.sequenceReadAt, sequence.Notifying)
	for _, r := range l.readers {
		if !r.cursor.NeedsSequenceRead() && !slices.Contains(readers, r) {
			continue
		}
		above := !l.warnedAboveSequence && r.cursor.AboveSequence(sequence.LastValue)
		if above {
			l.warnedAboveSequence = true
			l.log.Warn().Int64("event_id", r.cursor.Position()).Int64("sequence", sequence.LastValue).
				Msg("ids_above_sequence: each fetch reads these events again; see \"Ids above the sequence\" in docs/operations.md")
		}
		setBack := r.cursor.RecordSequence(sequence.LastValue, sequence.Holders)
		r.behind = r.behind || setBack
		if above || setBack {
			if err := l.source.ForgetCheckpoints(ctx, sequence.LastValue); err != nil {
				return err
			}
		}
		if slow := r.cursor.SlowHolders(); len(slow) > 0 {
			xids, err := l.source.Transactions(ctx, slow)
			if err != nil {
				return err
			}
			r.cursor.Detach(xids)
		}
	}
	return nil
}
