package eventdata_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"pgregory.net/rapid"
)

type tree struct {
	Payment
	Children []tree `json:"children,omitempty"`
}

// places holds a Payment in each kind of place. %s stands for its object.
var places = []struct {
	read       reader
	data, path string
}{
	{read[Payment], `%s`, "amount"},
	{read[**Payment], ` %s `, "amount"},
	{read[struct{ Payment }], `%s`, "amount"},
	{read[struct{ *Payment }], `%s`, "amount"},
	{read[struct{ P Payment }], `{"p": %s}`, "P.amount"},
	{read[struct{ P *Payment }], `{"\u0050": %s}`, "P.amount"},
	{read[struct {
		Payment `json:"p,omitzero"`
	}], `{"P": %s}`, "p.amount"},
	{read[[]Payment], `[{"order": 1, "amount": 1}, %s]`, "[1].amount"},
	{read[[2]*Payment], `[null,%s]`, "[1].amount"},
	{read[[][]Payment], `[[], [ %s ]]`, "[1][0].amount"},
	{read[map[string]Payment], `{"jane": %s}`, "*.amount"},
	{read[struct{ M map[int][]*Payment }], `{"m": {"7": [%s]}}`, "M.*[0].amount"},
	{read[tree], `{"order": 1, "amount": 1, "children": [%s]}`, "children[0].amount"},
}

func TestARenameFailsInEveryPlace(t *testing.T) {
	t.Parallel()
	for object, renamed := range map[string]bool{
		`{"order": 1, "total": 4200}`:                   true,
		`{"total":4200,"ORDER":0}`:                      true,
		`{"order": 1, "a": "}", "b": 0, "total": -1}`:   false,
		`{"order": 1, "amount": 4200}`:                  false,
		`{"order": 1, "AMOUNT": 0, "total": 4200}`:      false,
		`{"order": 1, "\u0061mount": 0, "total": 4200}`: false,
		`{"order": 1, "amount": null, "total": 4200}`:   false,
		`{"order": 1}`:             false,
		`{"order": 1, "total": 0}`: false,
		`{"order": 1, "note": "4200", "a": [1], "b": 1.5}`: false,
	} {
		for _, place := range places {
			want := ""
			if renamed {
				want = "): " + place.path + " (int) is missing, and the unknown member total would fit there: " +
					"follow the rename, or tag the field Amount omitzero if it is optional; " +
					"for a struct of another module, turn this check off with Definition.WithCodec"
			}
			data := fmt.Sprintf(place.data, object)
			for version := range 2 {
				wantError(t, data, place.read(t, version, data), want)
			}
		}
	}
}

type with[T any] struct {
	ID    int
	Field T
}

// fragile panics unless it gets a string.
type fragile string

func (f *fragile) UnmarshalJSON(text []byte) error {
	*f = fragile(text[1 : len(text)-1])
	return nil
}

func TestWhatFitsAMissingField(t *testing.T) {
	t.Parallel()
	type quoted struct {
		ID    int
		Field int64 `json:",string"`
	}
	type omitted struct {
		ID int
		A  int `json:",omitempty"`
		B  int `json:",omitzero"`
		C  *int
		D  int `json:"-"`
		*Payment
	}
	type shadowing struct {
		with[int]
		Field *int
	}
	for _, tt := range []struct {
		read        reader
		fit, others string // values, separated by spaces
	}{
		{read[with[string]], `"a" "0"`, `"" 1 null {}`},
		{read[with[bool]], `true`, `false 1 "true"`},
		{read[with[uint8]], `255`, `0 256 -1 "1"`},
		{read[with[float64]], `0.5 1`, `0.0 "1"`},
		{read[with[json.Number]], `1 "1"`, `"a" true`},
		{read[with[[]byte]], `"YQ==" [1]`, `"" "!" []`},
		{read[with[[]string]], `["a"]`, `[] [1] "a"`},
		{read[with[[1]int]], `[1]`, `[0] 1`},
		{read[with[map[string]int]], `{"a":0}`, `{} {"a":"b"}`},
		{read[with[Payment]], `{"amount":1}`, `{} {"other":1} [1]`},
		{read[with[any]], `1 "a" false {}`, `null`},
		{read[with[json.RawMessage]], `1 [1]`, `null`},
		{read[with[time.Time]], `"2026-01-02T03:04:05Z"`, `"soon" 1`},
		{read[with[uuid.UUID]], `"018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"`, `"a" 1`},
		{read[with[fragile]], `"a"`, `1`},
		{read[quoted], `"4200"`, `"0" "a" 4200`},
		{read[omitted], ``, `1`},
		{read[shadowing], ``, `1`},
	} {
		for values, want := range map[string]string{tt.fit: "would fit there", tt.others: ""} {
			for value := range strings.FieldsSeq(values) {
				data := `{"id": 1, "other": ` + value + `}`
				wantError(t, data, tt.read(t, 1, data), want)
			}
		}
	}
}

func TestARenameNeedsEqualNumbers(t *testing.T) {
	t.Parallel()
	type wide struct {
		ID, A, B, C int
		Note        string `json:",omitzero"`
	}
	for lacking := range 4 {
		for unknown := range 5 {
			members := slices.Concat([]string{`"ID": 1`},
				[]string{`"A": 1`, `"B": 1`, `"C": 1`}[lacking:],
				[]string{`"w": 1`, `"x": 0`, `"y": "}"`, `"z": 1`}[:unknown])
			data := "{" + strings.Join(members, ", ") + "}"
			want := ""
			if lacking > 0 && lacking == unknown {
				want = "A (int) is missing, and the unknown member w would fit"
			}
			wantError(t, data, read[wide](t, 1, data), want)
		}
	}
}

func TestARenameNamesOnlyWhatIsPlainlyAField(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		`{"order": 1, "amount_v2": 1}`:                                   "member amount_v2 would",
		`{"order": 1, "jane@example.org": 1}`:                            "member * would",
		`{"order": 1, "cus_4711": 1}`:                                    "member * would",
		`{"order": 1, "amount": 1, "children": [{"jane": 1, "joe": 2}]}`: "member * would",
	} {
		wantError(t, data, read[tree](t, 1, data), want)
	}
}

func TestAStructThatHidesItsDataFailsOnlyForData(t *testing.T) {
	t.Parallel()
	type Money struct{ cents int }
	for _, place := range []struct {
		read       reader
		data, path string
	}{
		{read[with[Money]], `{"ID": 1, "Field": %s}`, "Field"},
		{read[with[*Money]], `{"ID": 1, "Field": %s}`, "Field"},
		{read[with[struct{ Money }]], `{"ID": 1, "Field": %s}`, "Field"},
		{read[with[*url.URL]], `{"Field": {"Host": "a", "User": %s}}`, "Field.User"},
		{read[struct{ Money }], `%s`, "the data"},
		{read[[]Money], `[{}, %s]`, "[1]"},
		{read[map[string][]*Money], `{"jane": [%s]}`, "*[0]"},
	} {
		for object, want := range map[string]string{`{}`: "", `null`: "", `{"cents": 4200}`: "): " + place.path + " ("} {
			data := fmt.Sprintf(place.data, object)
			wantError(t, data, place.read(t, 1, data), want)
		}
	}

	type entity struct {
		Money
		ID int
	}
	for data, want := range map[string]string{
		`{"ID": 1}`: "", `{"ID": 1, "note": "a"}`: "", `{"ID": 1, "Cents": 4200}`: "a field that is not exported",
	} {
		wantError(t, data, read[entity](t, 1, data), want)
		wantError(t, data, read[[]*entity](t, 1, "["+data+"]"), want)
	}
	_ = Money{}.cents
}

func TestAnInterfaceFailsOnlyForData(t *testing.T) {
	t.Parallel()
	for data, want := range map[string]string{
		`{"ID": 1}`:                "",
		`{"ID": 1, "Field": null}`: "",
		`{"ID": 1, "Field": "a"}`:  "Field is a string that does not fit error",
	} {
		wantError(t, data, read[with[error]](t, 1, data), want)
	}
}

func TestADeepPathIsShortened(t *testing.T) {
	t.Parallel()
	for _, leaf := range []string{`{"order": 1, "total": 1}`, `{"amount": true}`} {
		data := strings.Repeat(`{"children": [`, 200) + leaf + strings.Repeat(`]}`, 200)
		if err := read[tree](t, 1, data); err == nil || len(err.Error()) > 400 {
			t.Errorf("%s: error = %v, want one of at most 400 bytes", leaf, err)
		}
	}
}

// Whatever a publisher of the same type writes is accepted, also with a field more or less.
func TestOneSidedChangesPass(t *testing.T) {
	t.Parallel()
	type order struct {
		ID     int
		Note   string `json:"note,omitempty"`
		Cents  int64  `json:",string"`
		Paid   bool
		Lines  []Payment
		ByName map[string]*Payment
	}
	keys := []string{"ID", "note", "Cents", "Paid", "Lines", "ByName"}
	rapid.Check(t, func(r *rapid.T) {
		text, _ := json.Marshal(rapid.Make[order]().Draw(r, "order"))
		var members map[string]json.RawMessage
		_ = json.Unmarshal(text, &members)
		key := rapid.SampledFrom(keys).Draw(r, "key")
		if rapid.Bool().Draw(r, "removes") {
			delete(members, key)
		} else {
			members["added"] = members[key]
		}
		changed, _ := json.Marshal(members)
		for _, data := range []string{string(text), string(changed)} {
			if err := read[order](t, 1, data); err != nil {
				r.Fatalf("%s: %v", data, err)
			}
		}
	})
}
