package publish

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/telemetry"
	"github.com/outbox/outbox/internal/lib/input"
)

// NewCommand returns `outbox publish`.
func NewCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "publish",
		Short: "Publish one event, or many from standard input",
		Long: `Publish one event that flags describe, or many from standard input. It prints the id
of each event.

Standard input has one JSON object per line, with the fields aggregate_type, aggregate_id, type and
data. The fields version, correlation_id, causation_id, attributes and lock_aggregate are optional.
Each transaction publishes up to 500 lines, so a file is not published atomically. If a line is
invalid, the error names it, and the line to resume from.

If TRACEPARENT is set, the events belong to that trace.`,
		Example: `  outbox publish --aggregate-type invoice --aggregate-id 018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 \
                 --type InvoicePaid --data '{"amount": 4200}'
  outbox publish < events.ndjson
  tail -n +501 events.ndjson | outbox publish          resume from line 501`,
	}

	var message *outbox.Message // nil if the events come from standard input
	messageFromFlags := addMessageFlags(cmd)
	var attributes outbox.Attributes
	pairs := cmd.Flags().StringArray("attribute", nil,
		"an attribute for each event, as `NAME=VALUE`, such as tenant=acme; can be repeated")
	lock := cmd.Flags().Bool("lock-aggregate", false,
		"lock each event's aggregate, and wait for other publishers that have locked it")
	cli.MarkFlagOnly(cmd.Flags(), "attribute", "lock-aggregate")
	complete.Flag(app, cmd, "type", complete.EventTypes)
	complete.Flag(app, cmd, "aggregate-type", complete.AggregateTypes)

	check := func(cmd *cobra.Command, _ []string) (err error) {
		attributes, err = parseAttributes(*pairs)
		if err != nil {
			return err
		}
		message, err = messageFromFlags()
		if err == nil && message == nil && screen.IsTerminal(app.Stdin) {
			err = cli.UsageErrorf("nothing to publish: describe an event with flags, or send lines to standard input (see `outbox publish --help`)")
		}
		return err
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		traces := telemetry.Open(ctx, app.Env, app.Warn)
		defer traces.Close()
		conn, err := target.Connect(ctx)
		if err != nil {
			return err
		}
		defer database.Close(ctx, conn)

		ctx = traces.PublishContext(ctx, app.Env)
		for name := range attributes.All() {
			ctx = outbox.WithAttribute(ctx, name, attributes.Get(name))
		}
		if message == nil {
			return publishLines(ctx, app, conn, *lock)
		}
		message.LockAggregate = *lock
		id, err := outbox.Publish(ctx, autocommit{conn}, *message)
		if errors.Is(err, context.Canceled) {
			return errors.New("interrupted; nothing was published")
		}
		if invalid, ok := errors.AsType[*outbox.InvalidMessageError](err); ok {
			return cli.UsageErrorf("%s", fieldErrorsText(invalid.Fields, invalid.Fields[0].Index, messageFlag))
		}
		if err != nil {
			return err
		}
		return app.Printf("%d\n", id)
	})
}

// parseAttributes reads the values of --attribute. Publishing validates the names and values.
func parseAttributes(pairs []string) (attributes outbox.Attributes, err error) {
	for _, pair := range pairs {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || !utf8.ValidString(pair) {
			return "", cli.UsageErrorf("--attribute %.40q is not NAME=VALUE in UTF-8", name)
		}
		if earlier := attributes.Get(name); earlier != "" && earlier != value {
			return "", cli.UsageErrorf("--attribute has two values for %.40q", name)
		}
		attributes = attributes.With(name, value)
	}
	return attributes, nil
}

// messageFlag returns the flag for a field of a message.
func messageFlag(field string) string {
	if field == "attributes" {
		return "--attribute"
	}
	return "--" + strings.ReplaceAll(strings.TrimPrefix(field, "event_"), "_", "-")
}

// addMessageFlags adds the flags that describe an event. The returned function builds the message
// from them, or returns nil if none was set.
func addMessageFlags(cmd *cobra.Command) func() (*outbox.Message, error) {
	var d eventInput
	var data string
	version := flagtype.PositiveInt(1)
	flags := cmd.Flags()
	flags.StringVar(&d.AggregateType, "aggregate-type", "",
		"the kind of entity that the event is about, such as invoice")
	flags.StringVar(&d.AggregateID, "aggregate-id", "", "the entity's `KEY`, or its UUID with dashes")
	flags.StringVar(&d.EventType, "type", "", "the event type, such as InvoicePaid; --event-type is an alias")
	flags.StringVar(&data, "data", "", "the data of the event, as `JSON`")
	flags.Var(&version, "version", "the version of the data's format")
	flags.StringVar(&d.CorrelationID, "correlation-id", "", "the request or workflow that the event belongs to")
	flags.StringVar(&d.CausationID, "causation-id", "", "the public id of the event that caused this one")
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "event-type" {
			name = "type"
		}
		return pflag.NormalizedName(name)
	})
	names := []string{
		"aggregate-type",
		"aggregate-id",
		"type",
		"data",
		"version",
		"correlation-id",
		"causation-id",
	}
	cli.MarkFlagOnly(flags, names...)

	return func() (*outbox.Message, error) {
		if !slices.ContainsFunc(names, flags.Changed) {
			return nil, nil
		}
		if flags.Changed("version") {
			d.Version = (*int)(&version)
		}
		if flags.Changed("data") {
			// An empty --data must not become nil, which means that the flag is missing.
			d.Data = append(json.RawMessage{}, input.Trim([]byte(data))...)
		}
		message, invalid := d.message()
		if len(invalid) > 0 {
			return nil, cli.UsageErrorf("%s", fieldErrorsText(invalid, 0, messageFlag))
		}
		return &message, nil
	}
}
