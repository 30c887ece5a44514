package event

import "encoding/json"

// Renumbering notes that an event took a new id at its commit, because a later event of its
// aggregate had committed first. It is zero if the event has kept its id, and can be zero if nobody
// had looked up its public id.
type Renumbering struct {
	// From is the id that the publish returned.
	From int64 `json:"from"`
	// To is the id that the event has.
	To int64 `json:"to"`
}

// ParseRenumbering parses the member "renumbered" of an envelope's metadata. Any other text gives
// the zero value.
func ParseRenumbering(text []byte) Renumbering {
	var r Renumbering
	err := json.Unmarshal(text, &r)
	if err != nil {
		return Renumbering{}
	}
	return r
}

// FirstID returns the id that the event with the given id had at its insert. It ignores a note that
// was copied from another event's payload.
func (r Renumbering) FirstID(id int64) int64 {
	if r.To == id {
		return r.From
	}
	return id
}
