package sink

import (
	"strings"
	"testing"
)

func TestWords(t *testing.T) {
	t.Parallel()
	const express = `<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8">
<title>Error</title>
</head>
<body>
<pre>SyntaxError: Unexpected token &#39;n&#39;<br> &nbsp; &nbsp;at JSON.parse (&lt;anonymous&gt;)</pre>
</body>
</html>`
	for _, tt := range []struct{ name, body, want string }{
		{"nothing", " \n", ""},
		{"text", "\namount must\n be positive\n", "amount must be positive"},
		{"an object with a message", `{"error": "Bad Request", "message": "amount must\nbe positive"}`, "amount must be positive"},
		{"with an empty message", `{"message": "", "error": "no such account"}`, "no such account"},
		{"with an error that has a message", `{"error": {"code": 7, "message": "no such account"}}`, "no such account"},
		{"with a list of messages", `{"statusCode": 400, "message": ["a is missing", "b is too long"], "error": "Bad Request"}`, "a is missing; b is too long"},
		{"with errors", `{"errors": ["Amount must be positive"]}`, "Amount must be positive"},
		{"with a detail", `{"type": "about:blank", "title": "Invalid", "status": 422, "detail": "amount must be positive"}`, "amount must be positive"},
		{"with a title alone", `{"title": "Invalid", "status": 422}`, "Invalid"},
		{"with errors that have messages", `{"errors": [{"message": "a"}, {"message": "b"}, 7]}`, "a; b"},
		{"with a location", `{"detail": [{"loc": ["body", "amount"], "msg": "Field required"}]}`, "body.amount: Field required"},
		{"an object behind a long trace", `{"trace": "` + strings.Repeat("at x\\n", 2000) + `", "message": "boom"}`, "boom"},
		{"an object that is cut off", `{"message": "bo`, "bo"},
		{"a string", `"no\nsuch account"`, "no such account"},
		{"null", "null", "null"},
		{"a page", "<html><head><TITLE class=x>\n Pay &amp; go |\n 502 </TITLE></head><body><h1>x</h1></body>", "Pay & go | 502"},
		{"a page without a title", "<h1>Bad Gateway</h1>", "<h1>Bad Gateway</h1>"},
		{"a page of Express", express, "SyntaxError: Unexpected token 'n'"},
		{"markup without an end", "<title>x", "<title>x"},
	} {
		t.Run("of "+tt.name, func(t *testing.T) {
			t.Parallel()
			if got := extractReason([]byte(tt.body), nil); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestAnswerText(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status int
		reason string
		want   string
	}{
		{422, "amount must be positive", "422 amount must be positive"},
		{422, "Amount must be positive.", "422 Amount must be positive"},
		{503, "", "503 Service Unavailable"},
		{404, "404 page not found", "404 page not found"},
		{502, "502 Bad Gateway", "502 Bad Gateway"},
		{500, "500", "500 Internal Server Error"},
		{422, "4220 is too much", "422 4220 is too much"},
		{799, "", "799"},
	} {
		if got := (response{status: tt.status, reason: tt.reason}).text(); got != tt.want {
			t.Errorf("%d with %q is %q, want %q", tt.status, tt.reason, got, tt.want)
		}
	}
}
