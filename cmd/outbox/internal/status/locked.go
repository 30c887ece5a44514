package status

import (
	"encoding/json"
	"errors"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/incident"
)

// lockedStatus is the report while a table is locked against reads. It has no counts, because zeros
// would look like an empty outbox.
type lockedStatus struct{ status statusReport }

func newLockedStatus(lock status.Problem) *lockedStatus {
	return &lockedStatus{statusReport{Overview: &status.Overview{
		Verdict:  status.Bad,
		Headline: incident.LockedHeadline,
		Summary:  incident.LockedSummary,
		Problems: []status.Problem{lock},
	}}}
}

func (l *lockedStatus) Text(display screen.Screen) string { return l.status.verdictText(display) }

func (l *lockedStatus) ReadError() error {
	return errors.New("events cannot be counted: " + l.status.Problems[0].Title)
}

// MarshalJSON returns only the verdict and problem fields of the full report.
func (l *lockedStatus) MarshalJSON() ([]byte, error) {
	return json.Marshal(l.status.verdictJSON())
}
