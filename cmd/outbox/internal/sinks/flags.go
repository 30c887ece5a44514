package sinks

import (
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

// Flags holds the flags of `outbox run` that configure sinks.
type Flags struct {
	specs       []string // the values of --sink
	overrides   overridesBySink
	source      string
	webhook     sink.WebhookConfig // the settings common to all webhooks
	format      *flagtype.Choice   // --webhook-format
	secretFiles []string
}

// Add adds --sink, --source, the per-sink flags, and the flags common to all webhooks.
func (f *Flags) Add(cmd *cobra.Command) {
	f.overrides = make(overridesBySink)
	flags := cmd.Flags()
	flags.Func("sink", "where events go: stdout, discard, or the `URL` of a receiver or broker; required. "+
		"Repeat it for several, with a name for each: receipts=https://…", func(s string) error {
		f.specs = append(f.specs, splitSpecs(s)...)
		return nil
	})
	f.overrides.add(cmd)
	flags.StringVar(&f.source, "source", "",
		"the CloudEvents source of every event, a `URI` or path (default /outbox/<database>)")
	flags.Func("webhook-header",
		"an additional `header`, such as 'X-Api-Key: …'. 'X-Api-Key: @FILE' takes the value from a file. Repeat it for several",
		func(s string) error {
			return addHeaders(&f.webhook, s)
		})
	flags.Func("webhook-token-file",
		"a `file` with a bearer token. It is read for each request, so a new token works at once",
		func(name string) error {
			return setTokenFile(&f.webhook, name)
		})
	f.format = flagtype.AddChoice(cmd, "webhook-format", "", message.Format.Default, message.Format.Help,
		message.Formats...)
	flags.StringArrayVar(&f.webhook.Secrets, "webhook-secret", nil,
		"sign requests with this `secret` (whsec_…). Repeat it to rotate secrets. "+
			"Other users of the machine can see flags: a variable or a file is safer")
	flags.StringArrayVar(&f.secretFiles, "webhook-secret-file", nil,
		"a `file` with signing secrets, separated by white space. It is read for each request")
	flags.Func("webhook-permanent",
		"HTTP `statuses` that make a dead letter at once, such as 400,410,422, or none (default 410,413,422)",
		func(s string) (err error) {
			f.webhook.Permanent, err = parseStatuses(s)
			return err
		})
	cli.MarkRepeatable(flags, "sink", "webhook-header")
}

// Subscribe subscribes each sink to its event types.
func (f *Flags) Subscribe(worker *outbox.Worker, sinks []Named) error {
	for _, s := range sinks {
		if err := f.overrides[s.Name].subscribe(worker, s); err != nil {
			return err
		}
	}
	return nil
}

// Fingerprint returns the value for [outbox.Config.Setup], so that only replicas with the same
// sinks share the work.
func (f *Flags) Fingerprint() string { return withoutPasswords(f.specs) }

// withoutPasswords joins the sorted sink specs without their credentials, because a password may
// change during a rolling deployment. URL options are kept, since they can name a topic.
func withoutPasswords(specs []string) string {
	var list []string
	for _, spec := range specs {
		name, address := splitName(spec)
		if u, err := url.Parse(address); err == nil {
			u.User = nil
			address = u.String()
		}
		list = append(list, name+"="+address)
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}
