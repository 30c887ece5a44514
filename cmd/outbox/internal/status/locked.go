package status

import (
	"encoding/json"
	"errors"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/pg/incident"
)

// lockedStatus is all that `outbox status` can say while a table is locked against reads. It has no
// counts, since zeros would pass for an empty outbox.
type lockedStatus struct{ status statusReport }

func newLockedStatus(lock admin.Problem) *lockedStatus {
	return &lockedStatus{statusReport{Overview: &admin.Overview{
		Verdict:  admin.Bad,
		Headline: incident.LockedHeadline,
		Summary:  incident.LockedSummary,
		Problems: []admin.Problem{lock},
	}}}
}

func (l *lockedStatus) Text(place screen.Screen) string { return l.status.verdictText(place) }

func (l *lockedStatus) ReadError() error {
	return errors.New("events cannot be counted: " + l.status.Problems[0].Title)
}

// MarshalJSON writes the first fields of a whole status.
func (l *lockedStatus) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Verdict  admin.Verdict `json:"verdict"`
		Headline string        `json:"headline"`
		Summary  string        `json:"summary"`
		Problems []ProblemJSON `json:"problems"`
	}{l.status.Verdict, l.status.Headline, l.status.Summary, l.status.problemsJSON()})
}
