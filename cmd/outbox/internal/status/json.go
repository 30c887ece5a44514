package status

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/operate/status"
)

// ProblemJSON is a problem in the JSON output.
type ProblemJSON struct {
	Kind         status.ProblemKind `json:"kind"`
	Title        string             `json:"title"`
	Text         string             `json:"text"`
	Group        string             `json:"group"`
	Subscriber   string             `json:"subscriber"`
	Events       int64              `json:"events"`
	Holds        int64              `json:"holds"`
	HoldsAtLeast bool               `json:"holds_at_least"`
	Do           string             `json:"do"`
	Remedies     []status.Remedy    `json:"remedies"`
}

// verdictJSON is the part of the JSON output that needs no counts.
type verdictJSON struct {
	Verdict  status.Verdict `json:"verdict"`
	Headline string         `json:"headline"`
	Summary  string         `json:"summary"`
	Problems []ProblemJSON  `json:"problems"`
}

func (s *statusReport) verdictJSON() verdictJSON {
	problems := []ProblemJSON{}
	for _, p := range s.Problems {
		remedies := remediesOf(p)
		problems = append(problems, ProblemJSON{
			Kind:         p.Kind,
			Title:        p.Title,
			Text:         p.Text,
			Group:        p.Group,
			Subscriber:   p.Subscriber,
			Events:       p.Events,
			Holds:        p.Holds,
			HoldsAtLeast: p.HoldsAtLeast,
			Do:           remedies[0].Command,
			Remedies:     remedies,
		})
	}
	return verdictJSON{s.Verdict, s.Headline, s.Summary, problems}
}

// reportJSON is the top level of the JSON output.
type reportJSON struct {
	verdictJSON
	Pending       int64          `json:"pending"`
	Held          int64          `json:"held"`
	Retrying      int64          `json:"retrying"`
	Dead          int64          `json:"dead"`
	OldestAt      *time.Time     `json:"oldest_at"`
	NextRetryAt   *time.Time     `json:"next_retry_at"`
	Published     float64        `json:"published_a_minute"`
	Subscribers   []object       `json:"subscribers"`
	Groups        []GroupJSON    `json:"groups"`
	Workers       status.Workers `json:"workers"`
	Server        string         `json:"server"`
	Database      string         `json:"database"`
	Standby       bool           `json:"standby"`
	SchemaVersion int            `json:"schema_version"`
	SchemaNeeded  int            `json:"schema_needed"`
	Notify        string         `json:"notify"`
	Scheduled     int64          `json:"scheduled"`
	Overdue       int64          `json:"scheduled_overdue"`
	Withdrawn     int64          `json:"withdrawn"`
}

// object is a JSON object, which is written with sorted keys.
type object map[string]any

// MarshalJSON returns the output of `outbox status -o json`. Scripts depend on its field names.
func (s *statusReport) MarshalJSON() ([]byte, error) {
	subscribers := []object{}
	for _, sub := range s.Subscribers {
		state, _ := sub.State(s.At)
		// Scripts match the text "away since".
		state = strings.Replace(state, "unavailable since", "away since", 1)
		subscribers = append(subscribers, object{
			"group":             sub.Group,
			"state":             state,
			"lacks":             sub.Lacks.N,
			"lacks_at_least":    sub.Lacks.AtLeast,
			"missing":           sub.Missing,
			"started":           sub.Started,
			"name":              sub.Name,
			"paused_at":         sub.PausedAt,
			"held_until":        sub.HeldUntil,
			"away_since":        sub.AwaySince,
			"rate_limit":        sub.RateLimit,
			"rate_limit_status": sub.RateLimitStatus,
			"failing":           sub.Failing,
			"dead":              sub.Dead,
			"withdrawn":         sub.Withdrawn,
			"replaying":         sub.Replaying,
			"waiting":           sub.Waiting,
			"behind_since":      sub.BehindSince,
			"calls_a_minute":    sub.Calls.All.Now(),
			"failed_a_minute":   sub.Calls.Failed.Now(),
			"p95_ms":            float64(sub.Took95) / float64(time.Millisecond),

			"receiver_paused_until": sub.ReceiverPausedUntil,
		})
	}

	return json.Marshal(reportJSON{
		verdictJSON:   s.verdictJSON(),
		Pending:       s.Pending,
		Held:          s.Held,
		Retrying:      s.Retrying,
		Dead:          s.Dead,
		Withdrawn:     s.Withdrawn,
		OldestAt:      s.OldestAt,
		NextRetryAt:   s.NextRetry,
		Published:     s.Rates.Published.Now(),
		Subscribers:   subscribers,
		Groups:        groupsJSON(s.Overview),
		Workers:       s.Workers,
		Server:        s.server,
		Database:      s.Database,
		Standby:       s.Standby,
		SchemaVersion: s.SchemaVersion,
		SchemaNeeded:  s.SchemaNeeded,
		Notify:        s.Notify,
		Scheduled:     s.Scheduled.Events.N,
		Overdue:       s.Scheduled.Overdue.N,
	})
}
