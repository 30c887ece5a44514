package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

// mostPayload is how many lines of the payload a terminal shows.
const mostPayload = 200

// payload returns the payload in lines, after a blank one.
func (d eventDetail) payload(place screen.Screen) string {
	if d.Payload == nil {
		return "\nThe server cannot send the payload.\n"
	}
	var text strings.Builder
	text.Grow(len(d.Payload) + len(d.Payload)/4)
	text.WriteString("\n")
	_ = screen.WriteJSON(&text, d.Payload) // to memory
	more := strings.Count(text.String(), "\n") - 1 - mostPayload
	if place.Width == 0 || more <= 0 {
		return text.String()
	}
	shown := strings.SplitAfterN(text.String(), "\n", mostPayload+2)[:mostPayload+1]
	return fmt.Sprintf("%s… %s more: -o json\n", strings.Join(shown, ""), screen.Count(more, "line"))
}

// MarshalJSON leaves out everything but the event. It adds the payload afterwards, because
// PostgreSQL stores deeper ones than encoding/json writes.
func (d eventDetail) MarshalJSON() ([]byte, error) {
	rest := *d.Detail
	if rest.Payload != nil {
		rest.Payload = json.RawMessage("0")
	}
	text, err := json.Marshal(&rest)
	const name = `"payload":`
	return bytes.Replace(text, []byte(name+"0"), append([]byte(name), d.Payload...), 1), err
}
