package flagtype

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/values"
)

// synonyms maps the spellings of other programs to options of a [Choice].
var synonyms = map[string]string{
	"warning":     "warn",
	"err":         "error",
	"information": "info",
	"text":        "console",
	"pretty":      "console",
}

// Choice is one word out of Options. Setting it to "" keeps the current Value.
type Choice struct {
	Value   string
	Options []string
}

func (c *Choice) String() string { return c.Value }

func (c *Choice) Type() string { return strings.Join(c.Options, "|") }

func (c *Choice) Set(s string) error {
	word := values.Word(s)
	if word == "" {
		return nil
	}
	if !slices.Contains(c.Options, word) {
		word = cmp.Or(synonyms[word], strings.ReplaceAll(word, "_", "-"))
	}
	if !slices.Contains(c.Options, word) {
		return fmt.Errorf("%s is not one of %s", cli.Quote(s), strings.Join(c.Options, ", "))
	}
	c.Value = word
	return nil
}

// AddChoice adds a flag that accepts one of options, with shell completion.
func AddChoice(cmd *cobra.Command, name, shorthand, defaultValue, usage string, options ...string) *Choice {
	c := &Choice{Value: defaultValue, Options: options}
	cmd.Flags().VarP(c, name, shorthand, usage)
	complete := cobra.FixedCompletions(options, cobra.ShellCompDirectiveNoFileComp)
	if err := cmd.RegisterFlagCompletionFunc(name, complete); err != nil {
		panic(err) // The flag was registered twice.
	}
	return c
}

// AddOutput adds -o and --output, with the default "text".
func AddOutput(cmd *cobra.Command, formats ...string) *Choice {
	return AddChoice(cmd, "output", "o", "text", "the output format", formats...)
}
