package events

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
)

// maxPayloadLines is how many lines of the payload a terminal shows.
const maxPayloadLines = 200

// payload returns a blank line and the indented payload.
func (d eventDetail) payload(display screen.Screen) string {
	if d.Payload == nil {
		return "\nThe server cannot send the payload.\n"
	}
	var text strings.Builder
	text.Grow(len(d.Payload) + len(d.Payload)/4)
	text.WriteString("\n")
	_ = screen.WriteJSON(&text, d.Payload) // A strings.Builder cannot fail.
	more := strings.Count(text.String(), "\n") - 1 - maxPayloadLines
	if display.Width == 0 || more <= 0 {
		return text.String()
	}
	shown := strings.SplitAfterN(text.String(), "\n", maxPayloadLines+2)[:maxPayloadLines+1]
	return fmt.Sprintf("%s… %s more: -o json\n", strings.Join(shown, ""), screen.Count(more, "line"))
}

// MarshalJSON encodes the Detail. It splices in the payload afterwards, because PostgreSQL allows
// deeper nesting than encoding/json.
func (d eventDetail) MarshalJSON() ([]byte, error) {
	rest := *d.Detail
	if rest.Payload != nil {
		rest.Payload = json.RawMessage("0")
	}
	text, err := json.Marshal(&rest)
	const name = `"payload":`
	return bytes.Replace(text, []byte(name+"0"), append([]byte(name), d.Payload...), 1), err
}
