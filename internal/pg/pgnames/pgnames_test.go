package pgnames

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/groups"
)

func TestDestination(t *testing.T) {
	t.Parallel()
	long := "https://example.com/integrations/billing/v2/events"
	for destination, want := range map[string]string{
		"":                                 "",
		"stdout":                           "stdout",
		"https://example.com/hooks/outbox": "https://example.com/...~23139715",
		"a (b), \u00e9\n":                  "a ?b?, ??",
		long:                               "https://example.com/...~ce52cb26",
	} {
		application := Application + OwnerRole(destination)
		if got := Destination(application + " billing-7f9c"); got != want || len(application) > 63 {
			t.Errorf("%q comes back as %q, want %q; %q has %d bytes", destination, got, want, application, len(application))
		}
	}
	if Destination(Application+OwnerRole(long)) == Destination(Application+OwnerRole(long+"/2")) {
		t.Error("two long destinations look the same")
	}
	for _, application := range []string{"", "psql", OwnerApplication, OwnerApplication + " billing"} {
		if got := Destination(application); got != "" {
			t.Errorf("%q delivers to %q", application, got)
		}
	}
	if !strings.HasPrefix(Application+OwnerRole("x"), OwnerApplication) {
		t.Error("the owner's sessions are not found by their prefix")
	}
}

// LISTEN silently truncates a name of more than 63 bytes.
func TestChannelsOfTheLongestGroup(t *testing.T) {
	t.Parallel()
	group := "g"
	for groups.CheckName(group+"g") == nil && len(group) < 63 {
		group += "g"
	}
	for _, channel := range []string{ReleaseChannel, RelayChannel} {
		if name := OfGroup(channel, group); len(name) > 63 {
			t.Errorf("%s has %d bytes", name, len(name))
		}
	}
}
