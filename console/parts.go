package console

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/admin"
)

// writeParts writes parts for a form, a text for each subscriber: its name, and the ids of the
// events, each as the difference to the one before it.
func writeParts(parts []admin.Part) (texts []string) {
	by := make(map[string]*strings.Builder)
	last := make(map[string]int64)
	var names []string
	for _, p := range parts {
		b := by[p.Subscriber]
		if b == nil {
			b = &strings.Builder{}
			b.WriteString(url.QueryEscape(p.Subscriber))
			by[p.Subscriber] = b
			names = append(names, p.Subscriber)
		}
		fmt.Fprintf(b, " %d", p.Event-last[p.Subscriber])
		last[p.Subscriber] = p.Event
	}
	for _, name := range names {
		texts = append(texts, by[name].String())
	}
	return texts
}

func readParts(texts []string) (parts []admin.Part, err error) {
	for _, text := range texts {
		fields := strings.Split(text, " ")
		subscriber, err := url.QueryUnescape(fields[0])
		if err != nil {
			return nil, err
		}
		id := int64(0)
		for _, field := range fields[1:] {
			step, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return nil, err
			}
			id += step
			parts = append(parts, admin.Part{Event: id, Subscriber: subscriber})
		}
	}
	return parts, nil
}

// eventIDs returns the events of some parts in rising order, each once. An event can have a part
// for each of several subscribers.
func eventIDs(parts []admin.Part) []int64 {
	ids := make([]int64, len(parts))
	for i, part := range parts {
		ids[i] = part.Event
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
