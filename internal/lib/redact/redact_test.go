package redact

import (
	"net/url"
	"strings"
	"testing"
)

func TestAddresses(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"http://a/, http://b:80, nats://c/orders": "http://a/, http://b:80, nats://c/orders",
		"https://a/x,y, HTTPS://u:p@b/z?k=v#f":    "https://a/..., https://b/...",
		`Post "http://[::1]:80/x": EOF`:           `Post "http://[::1]:80/...": EOF`,
		"send to http://a/bot1:x: 404":            "send to http://a/...: 404",
		"https://ann:12/34@a/":                    "https://...",
		"https://ann:%zz@a/":                      "https://...",
	} {
		if got := Addresses(text); got != want || Addresses(got) != got {
			t.Errorf("%s becomes %s, and then %s; want %s", text, got, Addresses(got), want)
		}
	}
}

func TestCheckAddressTakesUnusualOnes(t *testing.T) {
	t.Parallel()
	for _, address := range []string{
		"https://a/hook/1@2/3", "https://a?mail=ann@b", "https://a/publish/https://b/c", "https://a/?to=http://b,http://c",
		"https://ann:p@ss@a/", "https://token:@a/", "nats://a:1,b:2?password-file=/run/outbox@1/password",
	} {
		if err := CheckAddress(address); err != nil {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestHide(t *testing.T) {
	t.Parallel()
	u, err := url.Parse("https://anna:sesame@a/events/T0k3n?v=1&sig=Ab12%2FCd34")
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"Cannot POST /events/T0k3n": "Cannot POST ...",
		`{"p":"\/events\/T0k3n"}`:   `{"p":"\/events\/..."}`,
		"Ab12&#47;Cd34 is wrong":    "...&#47;... is wrong",
		"anna has not sesame":       "... has not ...",
		"1 of the events is wrong":  "1 of the events is wrong",
	} {
		if got := Of(u).Hide(text); got != want {
			t.Errorf("%s becomes %s, want %s", text, got, want)
		}
	}
}

func FuzzAddresses(f *testing.F) {
	f.Add("a b", `", %/@`)
	f.Fuzz(func(t *testing.T, before, after string) {
		secret := before + "T0k3n" + after
		u := &url.URL{Scheme: "https", User: url.UserPassword(secret, secret), Host: "a", Path: "/" + secret, RawQuery: url.QueryEscape(secret), Fragment: secret}
		if got := Addresses("to " + u.String() + ", stdout"); strings.Contains(got, "T0k3n") {
			t.Errorf("%s becomes %s", u, got)
		}
	})
}
