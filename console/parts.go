package console

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/operate/states"
)

// encodeParts encodes deliveries (pairs of event and subscriber) as form values, so that an action
// applies to exactly the deliveries that the operator confirmed.
//
// There is one value for each subscriber: its escaped name, followed by delta-encoded event ids.
// "mail 100 1 2" stands for the events 100, 101 and 103.
func encodeParts(parts []states.Part) (texts []string) {
	bySubscriber := make(map[string][]byte)
	last := make(map[string]int64)
	var names []string
	for _, p := range parts {
		if bySubscriber[p.Subscriber] == nil {
			names = append(names, p.Subscriber)
		}
		bySubscriber[p.Subscriber] = fmt.Appendf(bySubscriber[p.Subscriber], " %d", p.Event-last[p.Subscriber])
		last[p.Subscriber] = p.Event
	}
	for _, name := range names {
		texts = append(texts, url.QueryEscape(name)+string(bySubscriber[name]))
	}
	return texts
}

// decodeParts is the inverse of [encodeParts].
func decodeParts(texts []string) (parts []states.Part, err error) {
	for _, text := range texts {
		fields := strings.Split(text, " ")
		subscriber, err := url.QueryUnescape(fields[0])
		if err != nil {
			return nil, err
		}
		id := int64(0)
		for _, field := range fields[1:] {
			delta, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return nil, err
			}
			id += delta
			parts = append(parts, states.Part{Event: id, Subscriber: subscriber})
		}
	}
	return parts, nil
}
