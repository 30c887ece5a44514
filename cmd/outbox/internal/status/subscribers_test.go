package status

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestOnlyQuietSubscribersFold(t *testing.T) {
	t.Parallel()
	notable := []status.SubscriberStatus{
		{Name: "g/lagging", Lacks: states.Number{N: 5}},
		{Name: "g/missing", Missing: true}, // the only one in its state
		{Name: "g/paused", PausedAt: new(time.Unix(0, 0))},
		{Name: "g/dead", Dead: 1},
		{Name: "g/failing", Failing: 1},
		{Name: "g/named"},
	}
	problems := []status.Problem{
		{Kind: status.ProblemFailing, Subscriber: "g/named"},
		{Kind: status.ProblemStarting, Subscriber: "g/0"},
	}
	nameOrCount := regexp.MustCompile(`(?m)^(g/\w+|\d+ subscribers)`)
	for name, tt := range map[string]struct {
		quiet, width int
		want         string
	}{
		"ten fit on a terminal": {4, 80, "dead failing named paused 0 1 2 3 lagging missing"},
		"eleven do not":         {5, 80, "dead failing named paused lagging missing 5 subscribers"},
		"a pipe gets all":       {5, 0, "0 1 2 3 4 lagging missing paused dead failing named"},
	} {
		var quiet []status.SubscriberStatus
		for i := range tt.quiet {
			quiet = append(quiet, status.SubscriberStatus{Name: fmt.Sprint("g/", i)})
		}
		report := statusReport{Overview: &status.Overview{Subscribers: append(quiet, notable...), Problems: problems}}
		text := report.subscribersText(screen.Screen{Width: tt.width})
		lines := strings.Join(nameOrCount.FindAllString(text, -1), " ")
		if got := strings.ReplaceAll(lines, "g/", ""); got != tt.want {
			t.Errorf("%s: got the lines %q, want %q:\n%s", name, got, tt.want, text)
		}
	}
}
