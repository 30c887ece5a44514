// Package cloudevent writes and parses CloudEvents 1.0, the format in which sinks send events and
// the inbox receives them.
//
// CloudEvents has two modes. In the structured mode an event is one JSON object: see [Append] and
// [Parse]. In the binary mode the attributes are headers and the body is the data: see [Headers]. A
// protocol binding defines the header names for one transport, such as HTTP or Kafka.
//
// An outgoing event has these attributes, always in this order:
//
//	specversion      "1.0"
//	id               the public id: equal for every delivery of one event
//	source           where the event comes from, see [DefaultSource]
//	type             the event type
//	subject          the aggregate id
//	time             occurred_at: RFC 3339, UTC, microseconds
//	datacontenttype  "application/json"
//	outboxid         extension: the row's id, a string because JavaScript rounds large numbers
//	aggregatetype    extension: the aggregate type
//	aggregatekey     extension: the aggregate's own key, of which the subject is a hash
//	eventversion     extension: the envelope's version, a number; absent for 0
//	correlationid    extension: the envelope's correlation_id; absent if empty
//	causationid      extension: the envelope's causation_id; absent if empty
//	traceparent      extension: the envelope's traceparent; absent if empty
//	tracestate       extension: the envelope's tracestate; absent if empty
//	data             the envelope's data
//
// aggregatekey is absent if the publisher gave no key, or a UUID. It is also absent for a key with
// a control character or a noncharacter, or with more than 1,024 bytes as a [HeaderValue].
//
// The publisher's own attributes come before the data, as extensions. So do the dataschema and the
// extensions of an event that was received from another service. If such an event's data is binary,
// it keeps its datacontenttype, and has data_base64 instead of data. Attributes that CloudEvents
// does not allow are omitted, so a sink calls [CheckAttributes] first.
//
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md and
// https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/formats/json-format.md
package cloudevent

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/outbox/outbox/event"
)

// ContentType is the media type of an event in the structured mode.
const ContentType = "application/cloudevents+json; charset=utf-8"

const (
	// timeLayout has six fractional digits, to match the precision of timestamptz.
	timeLayout = "2006-01-02T15:04:05.000000Z"
	// fixedSize is the number of bytes to reserve for attribute names and fixed-length values.
	fixedSize = 448
)

// Append appends e to dst as one line of JSON, without a line break at its end. Data is copied byte
// for byte, except that line breaks outside of strings become spaces. An empty Data is left out.
//
// CloudEvents forbids an event type that is empty or has control characters. Append writes such an
// event anyway, and leaves the decision to the receiver.
func Append(dst []byte, source string, e *event.Event) []byte {
	key := e.OwnKey()
	dst = slices.Grow(dst, fixedSize+len(source)+len(e.Type)+len(e.AggregateType)+len(key)+len(e.Data)+
		len(e.Metadata.CorrelationID)+len(e.Metadata.CausationID)+len(e.Metadata.TraceParent)+len(e.Metadata.TraceState))

	dst = append(dst, `{"specversion":"1.0","id":"`...)
	dst = append(dst, e.PublicID.String()...)
	dst = append(dst, `","source":`...)
	dst = appendString(dst, source)
	dst = append(dst, `,"type":`...)
	dst = appendString(dst, e.Type)
	dst = append(dst, `,"subject":"`...)
	dst = append(dst, e.AggregateID.String()...)
	dst = append(dst, '"')
	dst = appendTime(dst, e.OccurredAt)
	contentType, body, binary := binaryData(e)
	if !binary {
		contentType = jsonType
	}
	dst = appendOptional(dst, "datacontenttype", contentType)
	dst = append(dst, `,"outboxid":"`...)
	dst = strconv.AppendInt(dst, e.ID, 10)
	dst = append(dst, '"')
	dst = appendOptional(dst, "aggregatetype", e.AggregateType)
	dst = appendOptional(dst, event.KeyAttribute, sendableKey(key))
	dst = appendVersion(dst, e.Version)
	dst = appendOptional(dst, "correlationid", e.Metadata.CorrelationID)
	dst = appendOptional(dst, "causationid", e.Metadata.CausationID)
	dst = appendOptional(dst, "traceparent", e.Metadata.TraceParent)
	dst = appendOptional(dst, "tracestate", e.Metadata.TraceState)
	if e.Metadata.Attributes != "" {
		dst = appendRelayed(dst, e.Metadata.Attributes, key)
	}
	if binary {
		dst = appendBase64(append(dst, `,"data_base64":`...), body)
	} else {
		dst = appendData(dst, e.Data)
	}
	return append(dst, '}')
}

// fitsRFC3339 reports whether RFC 3339 can express the year of t. Other times are omitted, because
// a receiver would reject the whole event.
func fitsRFC3339(t time.Time) bool { return t.Year() >= 0 && t.Year() <= 9999 }

func appendTime(dst []byte, t time.Time) []byte {
	t = t.UTC()
	if !fitsRFC3339(t) {
		return dst
	}
	dst = append(dst, `,"time":"`...)
	dst = t.AppendFormat(dst, timeLayout)
	return append(dst, '"')
}

// appendVersion writes a version of more than 32 bits as a string: CloudEvents has no larger
// integers.
func appendVersion(dst []byte, version int) []byte {
	if version == 0 {
		return dst
	}
	if version < math.MinInt32 || version > math.MaxInt32 {
		return appendOptional(dst, "eventversion", strconv.Itoa(version))
	}
	dst = append(dst, `,"eventversion":`...)
	return strconv.AppendInt(dst, int64(version), 10)
}

func appendOptional(dst []byte, name, value string) []byte {
	if value == "" {
		return dst
	}
	dst = append(dst, `,"`...)
	dst = append(dst, name...)
	dst = append(dst, `":`...)
	return appendString(dst, value)
}

// appendData appends the data member, and replaces line breaks with spaces. That is safe, because
// in valid JSON a raw line break can only occur outside strings.
func appendData(dst, data []byte) []byte {
	if len(data) == 0 {
		return dst
	}
	dst = append(dst, `,"data":`...)
	start := len(dst)
	dst = append(dst, data...)
	for i, c := range dst[start:] {
		if c == '\n' || c == '\r' {
			dst[start+i] = ' '
		}
	}
	return dst
}
