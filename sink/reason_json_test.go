package sink

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

// jsonErrors has error responses in the forms of common frameworks. "ZQ" marks a value that the
// receiver has copied from the payload.
var jsonErrors = []struct{ name, body, want string }{
	{
		"FastAPI",
		`{"detail":[{"type":"missing","loc":["body","amount"],"msg":"Field required","input":{"message":"ZQ ZQ"}},
		{"type":"int_type","loc":["body","items",0],"msg":"Input should be a valid integer","input":"ZQ ZQ"}]}`,
		"body.amount: Field required; body.items.0: Input should be a valid integer",
	},
	{"pydantic with NaN", `[{"loc":[],"msg":"too low","input":{"a":"ZQ ZQ","b":NaN}}]`, "too low"},
	{"RFC 9457", `{"account":"ZQ ZQ","title":"No credit","detail":"balance too low"}`, "balance too low"},
	{"Rails", `{"name":["is blank","is short"],"code":["is taken"]}`, "JSON without a message (members: code, name)"},
	{"Rails with its record", `{"order":{"name":"ZQ ZQ"},"errors":{"name":["is taken"]}}`, "name: is taken"},
	{"Django REST", `{"items":[{},{"count":["This field is required"]}]}`, "JSON without a message (members: items)"},
	{"Django REST with many", `[{},{"count":["is required"]}]`, ""},
	{
		"Spring",
		`{"error":"Bad Request","errors":[{"rejectedValue":"ZQ ZQ"}],"message":"Validation failed","path":"/in"}`,
		"Validation failed",
	},
	{"Spring's field errors", `[{"field":"name","rejectedValue":"ZQ ZQ","defaultMessage":"too long"}]`, "name: too long"},
	{"ASP.NET Core", `{"title":"Invalid","status":400,"errors":{"Name":["is required"]}}`, "Invalid"},
	{"ASP.NET Web API", `{"Model":"ZQ ZQ","Message":"The request is invalid"}`, "The request is invalid"},
	{"FluentValidation", `[{"AttemptedValue":"ZQ ZQ","ErrorMessage":"'Name' is too long"}]`, "'Name' is too long"},
	{"NestJS", `{"message":["name is too long"],"error":"Bad Request","statusCode":400}`, "name is too long"},
	{"NestJS with its target", `{"message":[{"target":{"name":"ZQ ZQ"}}],"error":"Bad Request"}`, "Bad Request"},
	{"express-validator", `{"errors":[{"value":"ZQ ZQ","msg":"Invalid value","path":"name"}]}`, "name: Invalid value"},
	{"express-validator, mapped", `{"errors":{"name":{"value":"ZQ ZQ","msg":"Invalid value"}}}`, "name: Invalid value"},
	{"Zod", `{"error":{"issues":[{"received":"ZQ ZQ","path":["plan"],"message":"Invalid"}]}}`, "plan: Invalid"},
	{"GraphQL", `{"data":{"title":"ZQ ZQ"},"errors":[{"message":"denied","path":["pay"]}]}`, "pay: denied"},
	{"JSON:API", `{"errors":[{"meta":{"value":"ZQ ZQ"},"title":"Invalid","detail":"too long"}]}`, "too long"},
	{"one message for each field", `{"errors":{"name":"is too long"}}`, "JSON without a message (members: name)"},
	{"a code", `{"error":{"input":"ZQ ZQ","code":"CLOSED"}}`, "CLOSED"},
	{"a numeric code", `{"input":"ZQ ZQ","error_code":40000012}`, "40000012"},
	{"a code beside a message", `{"errors":[{"code":"E1"}],"detail":"closed"}`, "closed"},
	{"two values", `{"message":"closed"}` + "\n" + `{"input":"ZQ ZQ"}`, "closed"},
	{"no known member", `{"ok":false,"got":{"ZQ ZQ":1}}`, "JSON without a message (members: got, ok)"},
	{"the payload itself", `{"id":7,"names":["ZQ ZQ"]}`, "JSON without a message (members: id, names)"},
	{"an echo in the shape of Rails' errors", `{"input":{"names":["ZQ ZQ"]}}`, "JSON without a message (members: input)"},
	{"a list of values", `{"ids":["ZQ"]}`, "JSON without a message (members: ids)"},
	{"a field and its value", `{"errors":{"field":"name","value":"ZQ ZQ"}}`, "JSON without a message (members: field, value)"},
	{"an echo among the errors", `{"errors":{"got":{"name":"ZQ ZQ"}}}`, "JSON without a message (members: got)"},
	{"HTML in a member", `{"got":"<title>ZQ ZQ</title>"}`, "JSON without a message (members: got)"},
	{"a list of records", `[{"name":"ZQ ZQ"}]`, ""},
	{"text in brackets", `[422] "name" is required`, `[422] "name" is required`},
	{"text in quotes", `"name" is required`, `"name" is required`},
}

func TestJSONErrorsKeepTheMessageAndDropTheEcho(t *testing.T) {
	t.Parallel()
	for _, tt := range jsonErrors {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			for encoding, body := range saved.Forms(tt.body + "\n") {
				if got := extractReason([]byte(body), nil); got != tt.want {
					t.Errorf("%s: got %q, want only the message, %q", encoding, got, tt.want)
				}
				for end := range len(body) {
					if got := extractReason([]byte(body[:end]), nil); strings.Contains(got, "Z") {
						t.Fatalf("%s, cut off at byte %d: got %q, want nothing of the payload", encoding, end, got)
					}
				}
			}
		})
	}
}

func TestWebhookDropsAnEchoThatExceedsTheReadLimit(t *testing.T) {
	t.Parallel()
	for _, contentType := range []string{"application/json", "text/html"} {
		server := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", contentType)
			w.WriteHeader(http.StatusUnprocessableEntity)
			fmt.Fprintf(w, `{"detail":[{"msg":"too long","input":%q}]}`, strings.Repeat("ZQ", maxResponseBytes))
		})
		err := newWebhook(t, WebhookConfig{URL: server.URL}).Handle(t.Context(), newEvent(1))
		const want = "422 too long"
		if err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want only the message, %q", contentType, err, want)
		}
	}
}
