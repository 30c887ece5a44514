package eventdata

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsontype"
)

// onePass leaves out the scan for syntax errors with which [json.Unmarshal] begins.
var onePass = jsonv2.JoinOptions(json.DefaultOptionsV1(), json.ReportErrorsWithLegacySemantics(false))

// ways to decode all give the value that [json.Unmarshal] gives. Each is quicker than the next, but
// fails on more data. The first fails at an unknown member, and without one there is no rename to
// search for. The second still fails at a malformed tag, which json.Unmarshal ignores.
var ways = []json.Options{
	jsonv2.JoinOptions(onePass, jsonv2.RejectUnknownMembers(true)), onePass, json.DefaultOptionsV1(),
}

// decoder decodes data into one type.
type decoder struct {
	*shape
	refusal error // set if a part of the type cannot be decoded
	// firstWay indexes [ways]. An event probably needs the way that the ones before it have needed.
	firstWay atomic.Int32
}

// decoders maps a reflect.Type to its *decoder.
var decoders sync.Map

func decoderOf(t reflect.Type) *decoder {
	if d, found := decoders.Load(t); found {
		return d.(*decoder)
	}
	parts := map[reflect.Type]*shape{}
	d := &decoder{shape: buildShape(t, parts), refusal: jsontype.Decoding(t)}
	for _, part := range parts {
		// A map for the rest hides unknown members, and UnmarshalJSONFrom would inherit their
		// rejection.
		if part.takesRest || reflect.PointerTo(part.t).Implements(reflect.TypeFor[jsonv2.UnmarshalerFrom]()) {
			d.firstWay.Store(1)
		}
	}
	decoders.Store(t, d)
	return d
}

// decode fills the value that target points to with e's data, and checks its fields.
func (d *decoder) decode(e *event.Event, target reflect.Value) (err error) {
	first := d.firstWay.Load()
	for way := first; int(way) < len(ways); way++ {
		target.Elem().SetZero()
		err = jsonv2.Unmarshal(e.Data, target.Interface(), ways[way])
		if err != nil {
			continue
		}
		if way > first {
			d.firstWay.Store(way)
		}
		return d.checkFields(target, e, way == 0)
	}
	return d.explain(err, e.Data)
}
