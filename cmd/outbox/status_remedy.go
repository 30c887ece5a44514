package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/errtext"
	"github.com/outbox/outbox/internal/lib/words"
)

// remedies returns the ways out of a problem, at least one.
func (s *status) remedies(p admin.Problem) []admin.Remedy {
	if len(p.Remedies) > 0 {
		return p.Remedies
	}
	return []admin.Remedy{{Command: s.remedy(p)}}
}

// remedy returns the command that helps with a problem of events.
func (s *status) remedy(p admin.Problem) string {
	switch p.Kind {
	case admin.ProblemPaused:
		return "outbox resume " + words.Shell(p.Subscriber)
	case admin.ProblemDead, admin.ProblemFailing:
		if p.Event != 0 {
			return fmt.Sprintf("outbox events show %d", p.Event)
		}
	}
	switch p.Kind {
	case admin.ProblemDead:
		return "outbox dead list"
	case admin.ProblemFailing: // once the cause is mended
		if p.Uncounted {
			break
		}
		f := p.Filter
		f.State = "" // also what it has made dead letters of
		if s.Retrying == p.Events {
			return "outbox events retry --all"
		}
		if of := s.subscriber(f.Subscriber); of != nil && of.Failing == p.Events {
			f.ErrorContains = ""
		}
		return "outbox events retry" + cmp.Or(filterLine(f), " --all")
	}
	return "outbox events list" + filterLine(p.Filter)
}

// subscriber returns the subscriber with a name, or nil.
func (s *status) subscriber(name string) *admin.SubscriberStatus {
	i := slices.IndexFunc(s.Subscribers, func(of admin.SubscriberStatus) bool { return of.Name == name })
	if i < 0 {
		return nil
	}
	return &s.Subscribers[i]
}

// filterLine returns the flags that make a filter.
func filterLine(f admin.Filter) (line string) {
	const enough = 20 // characters of an error
	about := strings.TrimSpace(strings.TrimSuffix(screen.Cut(errtext.Answer(f.ErrorContains), enough, false), "…"))
	for _, flag := range [][2]string{
		{"state", string(f.State)}, {"type", f.EventType}, {"subscriber", f.Subscriber}, {"error-contains", about},
	} {
		if flag[1] != "" && flag[1] != string(admin.Unpublished) {
			line += " --" + flag[0] + " " + words.Shell(flag[1])
		}
	}
	return line
}
