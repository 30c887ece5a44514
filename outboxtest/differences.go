package outboxtest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"time"
)

// differences compares two JSON texts, and returns a line for each value that differs.
func differences(got, want json.RawMessage) (lines []string) {
	var compare func(path string, got, want any)
	compare = func(path string, got, want any) {
		g, gotObject := got.(map[string]any)
		w, wantObject := want.(map[string]any)
		if gotObject && wantObject {
			if path != "" {
				path += "."
			}
			all := maps.Clone(g)
			maps.Copy(all, w)
			for _, name := range slices.Sorted(maps.Keys(all)) {
				compare(path+name, member(g, name), member(w, name))
			}
			return
		}

		gotList, isList := got.([]any)
		wantList, wantsList := want.([]any)
		if isList && wantsList && len(gotList) == len(wantList) {
			for i := range gotList {
				compare(path+"["+strconv.Itoa(i)+"]", gotList[i], wantList[i])
			}
			return
		}

		if !equalJSON(got, want) {
			lines = append(lines, fmt.Sprintf("  %s: %s, want %s", cmp.Or(path, "data"), formatJSON(got), formatJSON(want)))
		}
	}
	compare("", decodeJSON(got), decodeJSON(want))
	return lines
}

// missing represents an absent object member, as opposed to a null one.
type missing struct{}

func member(object map[string]any, name string) any {
	if value, ok := object[name]; ok {
		return value
	}
	return missing{}
}

func decodeJSON(text json.RawMessage) (v any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&v) // The text was validated, or comes from the database.
	return v
}

// equalJSON reports whether two decoded JSON values are equal. Numbers are compared by value,
// because PostgreSQL reformats them. RFC 3339 times are compared as instants, because a service may
// write them in another time zone.
func equalJSON(a, b any) bool {
	switch a := a.(type) {
	case json.Number:
		b, ok := b.(json.Number)
		if !ok || a == b {
			return ok
		}
		x, ok1 := new(big.Rat).SetString(a.String())
		y, ok2 := new(big.Rat).SetString(b.String())
		return ok1 && ok2 && x.Cmp(y) == 0
	case string:
		b, ok := b.(string)
		if !ok || a == b {
			return ok
		}
		x, err1 := time.Parse(time.RFC3339, a)
		y, err2 := time.Parse(time.RFC3339, b)
		return err1 == nil && err2 == nil && x.Equal(y)
	}
	return reflect.DeepEqual(a, b)
}

func formatJSON(v any) string {
	if v == (missing{}) {
		return "nothing"
	}
	text, _ := json.Marshal(v) // v was decoded from JSON, so it can be encoded.
	return string(text)
}
