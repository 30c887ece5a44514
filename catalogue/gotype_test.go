package catalogue

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox"
)

type (
	maybe[T any]    struct{}
	asObject[T any] struct{}
	asArray[T any]  struct{}
	// Text stands for pgtype.Text after a move to another package.
	Text struct{ pgtype.Text }

	// nullables is the type that testdata/unnamed.json describes.
	nullables struct {
		Invoice pgtype.Int8
		Notes   []*pgtype.Text
		Extra   map[string]any
		Raw     json.RawMessage
		Total   asObject[int]
		At      time.Time
	}
)

func (maybe[T]) MarshalJSON() ([]byte, error)    { return []byte(`null`), nil }
func (asObject[T]) MarshalJSON() ([]byte, error) { return []byte(`{}`), nil }
func (asArray[T]) MarshalJSON() ([]byte, error)  { return []byte(`[]`), nil }

func TestCheckFailsForAnotherMarshaler(t *testing.T) {
	t.Parallel()
	for _, c := range []typeChange{
		changeOf[pgtype.Int8, pgtype.Text](),
		changeOf[pgtype.Int8, pgtype.Numeric](),
		changeOf[pgtype.Date, pgtype.Timestamptz](),
		changeOf[pgtype.Bool, uuid.NullUUID](),
		changeOf[pgtype.Text, any](),
		changeOf[pgtype.Text, json.RawMessage](),
		changeOf[pgtype.Text, opaque](),
		changeOf[struct{ pgtype.Int8 }, struct{ pgtype.Text }](),
		changeOf[sql.NullInt64, sql.NullString](),
		changeOf[sql.Null[int], sql.Null[string]](),
		changeOf[maybe[int], maybe[string]](),
		changeOf[asObject[int], asObject[string]](),
		changeOf[asObject[int], optionalAmount](),
		changeOf[asArray[int], asArray[string]](),
	} {
		c.checkEverywhere(t, wantFailure)
		typeChange{c.after, c.before}.checkEverywhere(t, wantFailure)
	}
}

func TestCheckIgnoresNamesThatDoNotMatter(t *testing.T) {
	t.Parallel()
	type renamed nullables
	type instant struct{ time.Time }
	for _, c := range []typeChange{
		changeOf[nullables, renamed](),
		changeOf[pgtype.Text, Text](),
		changeOf[maybe[pgtype.Text], maybe[Text]](),
		changeOf[pgtype.Text, *pgtype.Text](),
		changeOf[any, json.RawMessage](),
		changeOf[time.Time, instant](),
		changeOf[netip.Addr, string](),
	} {
		c.checkEverywhere(t, wantPass)
	}
}

// The names are in users' files, so they must not depend on the version of Go or of a module.
func TestGoTypeNames(t *testing.T) {
	t.Parallel()
	type local struct{}
	for want, data := range map[string]reflect.Type{
		"Int8":                    reflect.TypeFor[*pgtype.Int8](),
		"any":                     reflect.TypeFor[json.RawMessage](),
		"maybe[RawMessage]":       reflect.TypeFor[maybe[json.RawMessage]](),
		"maybe[local]":            reflect.TypeFor[maybe[local]](),
		"maybe[map[UUID][]*Text]": reflect.TypeFor[maybe[map[uuid.UUID][]*pgtype.Text]](),
		"struct { RawMessage }":   reflect.TypeFor[struct{ json.RawMessage }](),
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			if got := schemaOf(data, nil).GoType; got != want {
				t.Errorf("got %q for %s", got, data)
			}
		})
	}
}

func TestGoTypesOfVersions(t *testing.T) {
	t.Parallel()
	number := define[pgtype.Int8]()
	for name, tt := range map[string]struct {
		before, after Definition
		want          Changes
	}{
		"a published version": {number, define[pgtype.Text](), Changes{Unknown: []string{
			"OrderPlaced, version 1: the Go type of the data was Int8, and is Text: add a version, unless both write the same JSON",
		}}},
		"a lifted version": {liftedFrom[pgtype.Int8](), liftedFrom[pgtype.Text](), Changes{Notes: []string{
			"OrderPlaced, version 1: the Go type of the data was Int8, and the lift reads Text: make sure that it decodes the stored events",
		}}},
		"a lift that reads anything":  {liftedFrom[pgtype.Int8](), liftedFrom[json.RawMessage](), Changes{}},
		"another type behind a codec": {withCodec[order1](), withCodec[order2](), Changes{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := Check(describe(t, tt.before), describe(t, tt.after))
			if !reflect.DeepEqual(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func liftedFrom[Old any]() Definition {
	return define[order2](outbox.Version(2), outbox.LiftFrom(1, func(Old) order2 { return order2{} }))
}

func withCodec[T any]() Definition {
	return outbox.Define[T]("OrderPlaced", "order").WithCodec(outbox.Codec[T]{
		Marshal:   func(T) ([]byte, error) { return nil, nil },
		Unmarshal: func([]byte) (data T, err error) { return data, nil },
	})
}

// Commit 26651c40 wrote testdata/unnamed.json. Do not regenerate it.
func TestFileWithoutGoTypes(t *testing.T) {
	t.Parallel()
	const released = "testdata/unnamed.json"
	text, err := os.ReadFile(released)
	if err != nil {
		t.Fatal(err)
	}
	unchanged := []Definition{define[nullables]()}

	t.Run("passes the check as the old and as the new file", func(t *testing.T) {
		old := parsed(t, string(text))
		current := describe(t, unchanged...)
		for _, got := range []Changes{Check(old, current), Check(current, old)} {
			if !reflect.DeepEqual(got, Changes{}) {
				t.Errorf("got %q, want no changes", got)
			}
		}
	})
	t.Run("is up to date", func(t *testing.T) {
		if err := checkOrUpdate(t.Name(), released, false, unchanged); err != nil {
			t.Error(err)
		}
	})
	t.Run("gains them in an update", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "events.json")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := checkOrUpdate(t.Name(), file, true, unchanged); err != nil {
			t.Fatal(err)
		}
		Test(t, file, unchanged...)

		err := checkOrUpdate(t.Name(), file, false, []Definition{define[struct {
			nullables
			Notes []*pgtype.Bool
		}]()})
		const want = `code:
  + OrderPlaced v1 about order: Notes[] has the Go type Bool
  - OrderPlaced v1 about order: Notes[] has the Go type Text

`
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}
