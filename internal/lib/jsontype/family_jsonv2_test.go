package jsontype

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
)

// streamed has only the methods of encoding/json/v2, which encoding/json calls too.
type streamed struct{ cents int }

func (s *streamed) MarshalJSONTo(e *jsontext.Encoder) error { return json.MarshalEncode(e, s.cents) }

func (s *streamed) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return json.UnmarshalDecode(d, &s.cents)
}

type inlines[T any] struct {
	Inner T `json:",embed"`
}

func init() {
	byPointerOnly = append(byPointerOnly, leaf(streamed{42}, `42`))
	leaves = append(leaves,
		leaf(inlines[Amount]{Amount{42}}, cents),
		leaf(inlines[Money]{Money{42}}, cents),
		leaf(inlines[map[string]int]{map[string]int{"Cents": 42}}, cents),
	)
}
