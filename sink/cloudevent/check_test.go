package cloudevent

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// Each attribute either arrives as it is, or the check names it.
func TestAttributeArrivesOrIsRefused(t *testing.T) {
	t.Parallel()
	const secret = `"s3cret"`
	headers := NewHeaders("ce-")
	names := append([]string{
		"tenant", "7", "tenant_id", "tenantId", "a b", "ä", "", "dataschema", "receivedsubject",
		"subject", "datacontenttype", "aggregatekey", strings.Repeat("n", 300),
	}, reservedNames...)
	values := []string{secret, `1.50`, `true`, `" a\n%41é"`, `{"a":` + secret + `}`, `[` + secret + `]`, `"` + strings.Repeat("s3cret", 700) + `"`}
	for _, name := range names {
		for _, value := range values {
			e := newEvent()
			e.Metadata.Attributes = event.Attributes(`{"` + name + `": ` + value + `}`)
			var header string
			headers.Each(source, e, func(n, v string) {
				if n == "ce-"+name {
					header = v
				}
			})
			inBody := strings.Contains(string(Append(nil, source, e)), `"`+name+`":`+value)
			for mode, c := range map[string]struct {
				err     error
				arrives bool
			}{
				"binary":     {headers.CheckAttributes(e), header == textOf([]byte(value))},
				"structured": {CheckAttributes(e), inBody},
			} {
				what := fmt.Sprintf("%.60s in the %s mode", e.Metadata.Attributes, mode)
				expect.Equal(t, what+" passes", c.err == nil, c.arrives)
				if c.err != nil {
					expect.Error(t, c.err, fmt.Sprintf("%.40q", name))
					expect.Equal(t, what+" is quoted", strings.Contains(c.err.Error(), "s3cret"), false)
				}
			}
			e.Metadata.Source = "/other"
			expect.NoError(t, cmp.Or(headers.CheckAttributes(e), CheckAttributes(e)))
		}
	}
}

func TestCheckAttributes(t *testing.T) {
	t.Parallel()
	headers := NewHeaders("cloudEvents:")
	numbered := func(n int, value string) (a event.Attributes) {
		for i := range n {
			a = a.With(fmt.Sprint("a", i), value)
		}
		return a
	}
	for attributes, passes := range map[event.Attributes]bool{
		`{"tenant_id": null, "type": ""}`:           true,
		`{"datacontenttype": "application/json"}`:   true,
		`{"specversion": "1.0", "eventversion": 2}`: true,
		`{"type": "PaymentSucceeded"}`:              true,
		`{"type": "PaymentFailed"}`:                 false,
		`{"aggregatekey": "42"}`:                    true,
		"{\"a\": \"\xff\"}":                         false,
		numbered(16, strings.Repeat("é", 31)):       true, // more than publishing allows
		numbered(32, "x"):                           true,
		numbered(33, "x"):                           false,
		numbered(33, ""):                            true,
	} {
		e := newEvent()
		e.AggregateID = event.AggregateID(e.AggregateType, "42")
		e.Metadata.AggregateKey = "42"
		e.Metadata.Attributes = attributes
		expect.Equal(t, fmt.Sprintf("%.60q passes", attributes), headers.CheckAttributes(e) == nil, passes)
	}

	e := newEvent()
	e.Metadata.Attributes = `{"tenant": null}`
	headers.Each(source, e, func(name, _ string) {
		expect.Equal(t, "a null becomes a header", name == "cloudEvents:tenant", false)
	})
}
