package dispatch

import (
	"encoding/json"
	"sync"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/event"
)

// Limits of [twiceEncoded]. A publisher may make up a type for each event, or send texts that only
// look like JSON.
const (
	twiceTypes = 100
	twiceLooks = 100 // for each type
)

// twiceEncoded warns of data that was encoded as JSON twice, once for each event type. That happens
// when a publisher gives JSON text to a driver that encodes its arguments itself.
type twiceEncoded struct {
	mu    sync.Mutex
	looks map[string]int // by event type
}

func (t *twiceEncoded) look(e *event.Event, log *zerolog.Logger) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.looks[e.Type]; n == twiceLooks || n == 0 && len(t.looks) == twiceTypes {
		return
	}
	if t.looks == nil {
		t.looks = make(map[string]int)
	}
	t.looks[e.Type]++
	if encodedTwice(e.Data) {
		t.looks[e.Type] = twiceLooks
		describe(log.Warn(), e).Msg("data_encoded_twice: subscribers get a string; publish the object instead of its JSON text")
	}
}

// mayBeEncodedTwice is the test that every event pays for.
func mayBeEncodedTwice(data []byte) bool {
	return len(data) > 1 && data[0] == '"' && (data[1] == '{' || data[1] == '[')
}

// encodedTwice reports whether data is a string that holds a JSON object or array.
func encodedTwice(data []byte) bool {
	var text string
	return mayBeEncodedTwice(data) && json.Unmarshal(data, &text) == nil && json.Valid([]byte(text))
}
