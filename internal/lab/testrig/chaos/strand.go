package chaos

// strand names a set of events that must reach a subscriber in id order within each aggregate.
//
// Without a deploy that adds a type, all events are in the main strand. Each added type is another
// strand, named after the type. The events that an old release may have skipped are only in that
// one. Later events of the type are in both.
type strand string

const mainStrand strand = ""

// strands returns the strands that an event is in.
func (s *Subscriber) strands(e Event) []strand {
	_, added := s.Added[e.Type]
	switch {
	case !added:
		return []strand{mainStrand}
	case s.skippable(e):
		return []strand{strand(e.Type)}
	default:
		return []strand{mainStrand, strand(e.Type)}
	}
}
