package dispatch

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonengine"
)

// explainDecodeError prepares the error of decoding data into t for the log.
func explainDecodeError(err error, t reflect.Type, data json.RawMessage) error {
	hideMapKeys(err, t)
	if encodedTwice(data) {
		return fmt.Errorf("%w: the publisher has encoded the data as JSON twice", err)
	}
	return err
}

// hideMapKeys keeps payloads out of logs. If err has the path to a value that did not decode into
// t, every part of that path that is not the name of a struct field becomes "*".
func hideMapKeys(err error, t reflect.Type) {
	mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok || !jsonengine.V2 || mismatch.Field == "" {
		return
	}
	declared := map[string]bool{}
	addFieldNames(declared, t, map[reflect.Type]bool{})
	path := strings.Split(mismatch.Field, ".")
	for i, part := range path {
		if !declared[strings.ToLower(part)] {
			path[i] = "*"
		}
	}
	mismatch.Field = strings.Join(path, ".")
}

// addFieldNames adds the names of all struct fields that t leads to, in lower case.
func addFieldNames(names map[string]bool, t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		addFieldNames(names, t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			tagged, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			names[strings.ToLower(tagged)] = true
			names[strings.ToLower(field.Name)] = true
			addFieldNames(names, field.Type, seen)
		}
	}
}
