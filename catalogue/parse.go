package catalogue

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/input"
)

// MaxBytes is the size of the largest document that [Parse] reads: 16 MiB.
const MaxBytes = 16 << 20

// Parse reads an AsyncAPI 3 document in JSON, written by this package or by another tool. It
// follows each $ref within the document. Parts that it does not understand are not an error;
// [Check] reports them.
func Parse(text []byte) (*Document, error) {
	d, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("not a catalogue: %w", err)
	}
	if d == nil {
		return nil, errors.New("not a catalogue, which is an AsyncAPI 3 document with channels")
	}
	return d, nil
}

// parse returns nil and no error if text is valid JSON, but not an AsyncAPI 3 document with
// channels.
func parse(text []byte) (*Document, error) {
	text, err := checkedJSON(text)
	if err != nil {
		return nil, err
	}
	var head struct {
		AsyncAPI, DefaultContentType string
		Info                         json.RawMessage
	}
	if err := json.Unmarshal(text, &head); err != nil || !strings.HasPrefix(strings.TrimSpace(head.AsyncAPI), "3.") {
		return nil, nil
	}

	decoder := countingDecoder{Decoder: json.NewDecoder(bytes.NewReader(text))}
	decoder.UseNumber()
	tree, err := readTree(&decoder)
	root, _ := tree.(object)
	channels, found := root.get("channels").(object)
	if !found {
		return nil, err
	}

	d := &Document{
		AsyncAPI:    head.AsyncAPI,
		Info:        head.Info,
		ContentType: head.DefaultContentType,
		Channels:    make(map[string]*channel),
	}
	r := reader{root: root, contentType: cmp.Or(d.ContentType, jsonType)}
	for id, value := range channels.sorted() {
		d.Channels[id] = r.channel(id, value)
	}
	if unused, _ := root.find("#/components/messages").(object); len(unused) > 0 && len(d.events()) == 0 {
		r.skip("#/components/messages", "no channel has these messages")
	}
	d.skipped = r.skipped
	return d, r.err
}

const jsonType = "application/json"

var yamlStart = regexp.MustCompile(`(?m)^asyncapi *:`)

// checkedJSON converts file to UTF-8, and verifies that it is JSON within the limits of size and
// depth.
func checkedJSON(file []byte) ([]byte, error) {
	text, err := input.Read(bytes.NewReader(file), MaxBytes)
	if err != nil {
		return nil, err
	}
	err = cmp.Or(input.CheckDepth(text, maxDepth), input.CheckJSON(text))
	if err != nil && yamlStart.Match(text[:min(len(text), 4096)]) {
		err = errors.New("it is YAML: convert it to JSON")
	}
	return text, err
}

func (r *reader) channel(id string, value any) *channel {
	if value == nil {
		r.fail("channel %q is null", id)
	}
	at := "#/channels/" + id
	c := &channel{Messages: make(map[string]*message)}
	var messages object
	shared := object{"contentType": r.contentType} // keywords that apply to all its messages
	for key, value := range r.resolved(at, value).sorted() {
		switch strings.ToLower(key) {
		case "messages":
			messages = expect[object](r, at+"/"+key, value, "an object")
		case "address":
			if value != nil {
				c.Address = new(r.text(at+"/"+key, value))
				shared["address"] = value
			}
		case "servers":
		case "bindings", "parameters":
			shared["channel "+key] = value
		default:
			if !isAnnotation(key) {
				r.skip(at, "%q is not a channel keyword", key)
			}
		}
	}

	defined := make(map[string]bool)
	for key, value := range messages.sorted() {
		if m := r.message(at+"/messages/"+key, key, value, shared); m != nil {
			if id := fmt.Sprintf("version %d of %s", m.Version, m.Name); defined[id] {
				r.skip(at, "%s is defined twice", id)
			} else {
				c.Messages[key] = m
				defined[id] = true
			}
		}
		if r.err != nil {
			break
		}
	}
	return c
}

// message reads a message. shared holds the keywords inherited from its channel. The result is nil
// if the message cannot be resolved.
func (r *reader) message(at, key string, value any, shared object) *message {
	members := r.resolved(at, value)
	if members == nil && value != nil {
		return nil
	}
	m := &message{}
	rules := maps.Clone(shared)
	var payload any
	for key, value := range members.sorted() {
		switch at := at + "/" + key; strings.ToLower(key) {
		case "name":
			m.Name = r.text(at, value)
		case "summary":
			m.Summary = r.text(at, value)
		case "x-version":
			m.Version = r.version(at, value)
		case "tags":
			for _, t := range r.list(at, value) {
				m.Tags = append(m.Tags, tag{r.text(at, r.resolved(at, t).get("name"))})
			}
		case "x-seen":
			if s := r.resolved(at, value); s != nil {
				m.Seen = &usage{r.texts(at, s.get("publishers")), r.texts(at, s.get("subscribers"))}
			}
		case "payload":
			payload = value
		default:
			rules[key] = value
		}
	}

	m.Name = cmp.Or(m.Name, key)
	if m.Name == "" || len(members) == 0 {
		r.fail("message %q has no name", key)
	}
	if payload != nil || m.Seen == nil {
		r.event = m.Name
		m.Payload = r.schema(nil, at+"/payload", payload)
		for key, value := range rules.sorted() {
			r.addRule(m.Payload, at, key, value)
		}
	}
	return m
}

// version reads a version number, which can be written as 2, 2.0 or "2".
func (r *reader) version(at string, value any) int {
	if value == nil {
		return 0
	}
	text := r.text(at, fmt.Sprint(value))
	n, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil || n != math.Trunc(n) || n < 0 || n > 1<<53 {
		r.fail("%.200q: %.20q is not a whole number, such as 1", at, text)
	}
	return int(n)
}
