package dispatch_test

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"testing"
)

// cents has only the methods of encoding/json/v2, which encoding/json calls too.
type cents struct{ amount int }

func (c cents) MarshalJSONTo(e *jsontext.Encoder) error { return json.MarshalEncode(e, c.amount) }

func (c *cents) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return json.UnmarshalDecode(d, &c.amount)
}

func TestTypedTakesTypesOfGo127(t *testing.T) {
	t.Parallel()
	checkRoundTrip[cents](t)
	checkRoundTrip[*cents](t)
}
