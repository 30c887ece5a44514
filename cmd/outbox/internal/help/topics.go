package help

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Topic is a list of flags that the help shows under one title.
type Topic struct {
	Title string
	Flags []*pflag.Flag
}

// NoTopic is the title of the flags that no topic names.
const NoTopic = "Flags"

// TopicsAnnotation is the key of a command's annotation that lists its topics in order. Each line
// has a title, a colon, and the names of flags. A line without a colon continues the topic.
const TopicsAnnotation = "outbox_topics"

// defaultTopics applies to a command without [TopicsAnnotation].
const defaultTopics = "Database: database-url connect-timeout"

// Topics returns the flags of cmd by topic, beginning with those that have [NoTopic]. It leaves out
// --help and empty topics.
func Topics(cmd *cobra.Command) []Topic {
	topics := []Topic{{Title: NoTopic}}
	listed := map[string]bool{"help": true}
	for line := range strings.Lines(cmp.Or(cmd.Annotations[TopicsAnnotation], defaultTopics)) {
		title, names, titled := strings.Cut(line, ":")
		if titled {
			topics = append(topics, Topic{Title: title})
		} else {
			names = line
		}
		topic := &topics[len(topics)-1]
		for name := range strings.FieldsSeq(names) {
			if f := cmd.Flags().Lookup(name); f != nil {
				topic.Flags = append(topic.Flags, f)
				listed[name] = true
			}
		}
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !listed[f.Name] {
			topics[0].Flags = append(topics[0].Flags, f)
		}
	})
	return slices.DeleteFunc(topics, func(t Topic) bool { return len(t.Flags) == 0 })
}
