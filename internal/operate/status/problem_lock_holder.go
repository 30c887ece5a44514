package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// lockHolderProblems reports the sessions that hold locks of g, but are not workers.
func (g *Group) lockHolderProblems() []Problem {
	namedByOutage := g.isDown() && g.BlockedBy != nil
	if len(g.lockHolders) == 0 || namedByOutage {
		return nil
	}
	return []Problem{{
		Kind:  ProblemStuck,
		Group: g.Name,
		Title: "A session that is not a worker holds a lock of " + g.displayName(),
		Text: g.describeLockHolders() + " Events can wait for such a lock, and restarting a worker does not help. " +
			"If a transaction pooler keeps the session, give the workers a direct address.",
		Remedies: []Remedy{g.lockHolderRemedy()},
	}}
}

func (g *Group) describeLockHolders() string {
	var sentences []string
	for _, h := range g.lockHolders {
		sentences = append(sentences,
			fmt.Sprintf("Session %d (%s) holds its lock, but is not a worker.", h.PID, cmp.Or(h.Application, h.User)))
	}
	return strings.Join(sentences, " ")
}

// lockHolderRemedy ends all holders, because a pooler spreads a worker's locks over its sessions.
func (g *Group) lockHolderRemedy() Remedy {
	var calls []string
	for _, h := range g.lockHolders {
		calls = append(calls, fmt.Sprintf("pg_terminate_backend(%d)", h.PID))
	}
	when := "End that session"
	if len(calls) > 1 {
		when = "End those sessions"
	}
	return Remedy{when, "SELECT " + strings.Join(calls, ", ") + ";"}
}

// waitsForLockHolder reports whether such a session explains the late event of s.
func (f *facts) waitsForLockHolder(s *SubscriberStatus) bool {
	return s.late.Worker == nil &&
		slices.ContainsFunc(f.Groups, func(g Group) bool { return g.Name == s.Group && len(g.lockHolders) > 0 })
}
