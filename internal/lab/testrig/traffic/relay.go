package traffic

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
)

// Relay forwards and counts the messages of one connection until either side closes it, and then
// closes both sides. The client must not ask for TLS.
func (m *Meter) Relay(client, server net.Conn) {
	c := &conversation{meter: m, prepared: make(map[string]string), answered: true}
	var up sync.WaitGroup
	up.Go(func() { m.forward(server, client, true, c.request) })
	m.forward(client, server, false, c.response)
	up.Wait()
}

// Types of messages.
const (
	startup      = 0 // a client's first message, which has no type
	notification = 'A'
)

// forward copies messages, and shows each to observe first. Messages that arrive together leave
// together, so that a pipeline remains one round trip.
func (m *Meter) forward(to, from net.Conn, untyped bool, observe func(kind byte, body []byte)) {
	defer to.Close()
	const bufferSize = 1 << 20
	in := bufio.NewReaderSize(from, bufferSize)
	var out []byte
	for {
		head := []byte{startup, 0, 0, 0, 0}
		sent := head
		if untyped {
			sent = head[1:]
			untyped = false
		}
		_, err := io.ReadFull(in, sent)
		if err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(head[1:])-4)
		_, err = io.ReadFull(in, body)
		if err != nil {
			return
		}
		if head[0] != notification || !m.DropNotifications.Load() {
			observe(head[0], body)
			out = append(append(out, sent...), body...)
		}
		if in.Buffered() > 0 {
			continue
		}
		_, err = to.Write(out)
		if err != nil {
			return
		}
		out = out[:0]
	}
}

// conversation matches the responses on one connection with their requests. The types of the
// messages are in "Message Formats" of PostgreSQL's manual.
type conversation struct {
	meter *Meter

	mu       sync.Mutex
	prepared map[string]string // the statement of each prepared name
	current  string            // the statement of the latest request
	waiting  []request         // oldest first
	answered bool              // the next request begins a round trip
}

type request struct {
	statement string
	endsWith  string // the types of the messages that complete its response
}

const readyForQuery = "Z"

// endsWith has an entry for each type of request that gets a response.
var endsWith = map[byte]string{
	startup: readyForQuery,
	'Q':     readyForQuery, // Query
	'S':     readyForQuery, // Sync
	'P':     "1",           // Parse
	'B':     "2",           // Bind
	'C':     "3",           // Close
	'D':     "Tn",          // Describe
	'E':     "CIs",         // Execute
}

func (c *conversation) request(kind byte, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cost := Cost{Uploaded: 5 + len(body)}
	fields := strings.SplitN(string(body), "\x00", 3)
	switch kind {
	case 'X': // Nobody waits for a response to Terminate.
		return
	case startup:
		c.current = Login
		cost.Runs = 1
	case 'Q':
		c.current = nameOf(fields[0])
		cost.Runs = 1
	case 'P':
		c.current = nameOf(fields[1])
		c.prepared[fields[0]] = c.current
	case 'B':
		c.current = c.prepared[fields[1]]
	case 'E':
		cost.Runs = 1
	}
	if c.answered {
		c.answered = false
		cost.RoundTrips = 1
	}
	if endsWith[kind] != "" {
		c.waiting = append(c.waiting, request{c.current, endsWith[kind]})
	}
	c.meter.add(c.current, cost)
}

func (c *conversation) response(kind byte, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cost := Cost{Bytes: 5 + len(body)}
	if kind == notification || len(c.waiting) == 0 {
		cost.Runs = 1
		c.meter.add(Notification, cost)
		return
	}
	c.answered = true
	c.meter.add(c.waiting[0].statement, cost)
	if strings.ContainsRune(c.waiting[0].endsWith, rune(kind)) {
		c.waiting = c.waiting[1:]
	}
	// After an error, the server skips all requests up to the next Sync.
	for kind == 'E' && len(c.waiting) > 0 && c.waiting[0].endsWith != readyForQuery {
		c.waiting = c.waiting[1:]
	}
}

// nameOf returns a statement's name in sqlc, or else its first word.
func nameOf(sql string) string {
	_, named, found := strings.Cut(sql, "-- name: ")
	if found {
		sql = named
	}
	words := strings.Fields(strings.TrimPrefix(sql, "--"))
	if len(words) == 0 {
		return "(empty)"
	}
	return strings.TrimSuffix(words[0], ";")
}
