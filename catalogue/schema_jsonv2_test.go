package catalogue

import (
	"encoding/json"
	"encoding/json/jsontext"
	"reflect"
	"testing"
)

// switchState has only the method of encoding/json/v2, which encoding/json calls too.
type switchState struct{ On bool }

func (s switchState) MarshalJSONTo(e *jsontext.Encoder) error {
	return e.WriteToken(jsontext.Bool(s.On))
}

func TestSchemaOfTypesOfGo127(t *testing.T) {
	t.Parallel()
	type data struct {
		Base  struct{ ID int } `json:",embed"`
		Rest  map[string]int   `json:",embed"`
		State switchState
	}
	written, err := json.Marshal(data{})
	if err != nil || string(written) != `{"ID":0,"State":false}` {
		t.Fatalf("encoding/json writes %s, %v", written, err)
	}
	got, err := json.Marshal(schemaOf(reflect.TypeFor[data](), nil))
	const want = `{"type":"object","properties":{"ID":{"type":"integer"},"State":{"type":"boolean"}},"required":["ID","State"]}`
	if err != nil || string(got) != want {
		t.Errorf("got  %s, %v\nwant %s", got, err, want)
	}
}
