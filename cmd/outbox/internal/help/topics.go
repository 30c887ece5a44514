package help

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Topic names the flags that the help shows under one title.
type Topic struct {
	Title string
	Flags []string
}

// DefaultTopics suits a command that has few flags of its own.
var DefaultTopics = []Topic{{Title: "Database", Flags: []string{"database-url", "connect-timeout"}}}

// NoTopic is the title of the flags that no topic names.
const NoTopic = "Flags"

// FlagGroup has the flags of one command that belong to one topic.
type FlagGroup struct {
	Title string
	Flags []*pflag.Flag
}

// GroupFlags returns the flags of cmd by topic, beginning with those that have [NoTopic]. It leaves
// out --help and empty groups.
func GroupFlags(cmd *cobra.Command, topics []Topic) []FlagGroup {
	groups := []FlagGroup{{Title: NoTopic}}
	listed := map[string]bool{"help": true}
	for _, topic := range topics {
		group := FlagGroup{Title: topic.Title}
		for _, name := range topic.Flags {
			if f := cmd.Flags().Lookup(name); f != nil {
				group.Flags = append(group.Flags, f)
				listed[name] = true
			}
		}
		groups = append(groups, group)
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !listed[f.Name] {
			groups[0].Flags = append(groups[0].Flags, f)
		}
	})
	return slices.DeleteFunc(groups, func(g FlagGroup) bool { return len(g.Flags) == 0 })
}
