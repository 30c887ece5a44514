package dispatch_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/jsonengine"
)

// basket fails to decode, at the path that its data names.
type basket struct {
	Parent *basket
	ByMail map[string][]struct {
		Cents int `json:"price,omitempty"`
	}
}

func (*basket) UnmarshalJSON(path []byte) error {
	return &json.UnmarshalTypeError{Value: "bool", Type: reflect.TypeFor[int](), Field: strings.Trim(string(path), `"`)}
}

// Only Go 1.27 and later put map keys into the path. This test imitates that on any release of Go,
// so it must not be parallel.
func TestDecodeErrorKeepsOnlyFieldNamesInItsPath(t *testing.T) {
	before := jsonengine.V2
	t.Cleanup(func() { jsonengine.V2 = before })
	jsonengine.V2 = true
	_, err := accepts[basket](t, `{`, 1)
	wantContains(t, "error without a path", fmt.Sprint(err), "does not decode")
	for path, want := range map[string]string{
		"ByMail.jane.0.price":       "ByMail.*.*.price",
		"parent.BYMAIL.example.org": "parent.BYMAIL.*.*",
		"":                          "",
	} {
		_, err := accepts[basket](t, `"`+path+`"`, 1)
		mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err)
		if !ok {
			t.Fatalf("error = %v, want it to wrap the error of encoding/json", err)
		}
		wantEqual(t, "path without the payload's keys", mismatch.Field, want)
	}
}
