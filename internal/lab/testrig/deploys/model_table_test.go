package deploys

// holds reports whether s keeps e from being published: it has had the type ever since the commit,
// and its first delivery has neither succeeded nor been discarded.
func (s *subscriber) holds(e *event) bool {
	if w := s.withdrawn[e]; w != nil {
		return w.first && !w.discarded
	}
	return s.debts[e].first && s.debts[e].duty == must
}

// releaseDropped ends the holds on the types that subscribers no longer have. Those events wait in
// a period, which does not keep them from being published.
func (m *model) releaseDropped() {
	for _, s := range m.subscribers {
		for e, d := range s.debts {
			d.first = d.first && s.types[e.eventType]
			s.debts[e] = d
		}
		for e, w := range s.withdrawn {
			w.first = w.first && s.types[e.eventType]
		}
	}
}

// strand notes that a subscriber loses t. Its queued deliveries of t then become dead letters.
func (m *model) strand(t eventType) {
	for _, e := range m.eventsOf(t) {
		e.stranded = true
	}
}

// mayHaveDied reports whether anything has happened to e that can make a dead letter.
func (e *event) mayHaveDied() bool { return e.rejected || e.reordered || e.stranded }
