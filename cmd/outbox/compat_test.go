package main

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/metrics"
)

// promisedFile has a line "name: type" for each name that the last release documents.
const promisedFile = "tools/promised.txt"

// surface holds the types of Go names, commands, flags and metrics, by name.
type surface map[string]string

// TestCompatibility fails if a name of promisedFile is gone or has another type, unless the
// changelog names the break. `make release` runs it with -update, which then writes the file anew.
func TestCompatibility(t *testing.T) {
	t.Parallel()
	promised := make(surface)
	for line := range strings.Lines(manualPage(t, promisedFile)) {
		name, kind, _ := strings.Cut(strings.TrimSpace(line), ": ")
		promised[name] = kind
	}
	library := loadGoAPI(t)
	program := scrapedMetrics(t)
	program.addCommand(newRootCommand(&cli.App{}))

	present := library.surface(slices.Sorted(maps.Keys(promised)))
	maps.Copy(present, program)
	for _, name := range unannouncedBreaks(promised, present, manualPage(t, "CHANGELOG.md")) {
		t.Errorf("restore `%s`, or name it like this in the table of the changelog's section \"Unreleased\"\nreleased: %s\nnow:      %s",
			name, promised[name], present[name])
	}
	if !*update || t.Failed() {
		return
	}

	next := library.surface(library.documented(t, promised))
	maps.Copy(next, program)
	var text []byte
	for _, name := range slices.Sorted(maps.Keys(next)) {
		text = fmt.Appendf(text, "%s: %s\n", name, next[name])
	}
	if err := os.WriteFile("../../"+promisedFile, text, 0o644); err != nil {
		t.Fatal(err)
	}
}

// unannouncedBreaks returns the promised names that are gone or have another type, and that the
// changelog's section "Unreleased" does not have in the first column of a table. A name that is
// gone stands for its parts too, such as the fields of a type or the flags of a command.
func unannouncedBreaks(promised, present surface, changelog string) (names []string) {
	_, unreleased, _ := strings.Cut(changelog, "\n## Unreleased\n")
	unreleased, _, _ = strings.Cut(unreleased, "\n## ")
	announced := strings.Join(firstColumn.FindAllString(unreleased, -1), "")
	var gone []string
	for _, name := range slices.Sorted(maps.Keys(promised)) {
		isPart := slices.ContainsFunc(gone, func(whole string) bool {
			return strings.HasPrefix(name, whole+".") || strings.HasPrefix(name, whole+" ")
		})
		if isPart || present[name] == promised[name] {
			continue
		}
		if present[name] == "" {
			gone = append(gone, name)
		}
		if !strings.Contains(announced, "`"+name+"`") {
			names = append(names, name)
		}
	}
	return names
}

func TestUnannouncedBreaks(t *testing.T) {
	t.Parallel()
	promised := surface{
		"outbox run": "command", "outbox run --since": "flag time",
		"sink.Options": "type struct", "sink.Options.Log": "field bool",
	}
	present := surface{"outbox run": "command", "outbox run --since": "flag string", "outbox new": "command"}
	both := []string{"outbox run --since", "sink.Options"}
	for changelog, want := range map[string][]string{
		"## Unreleased\n| `outbox run --since`, `sink.Options` | none |":            nil,
		"## Unreleased\n### Gone\n| `sink.Options` | none |":                        {"outbox run --since"},
		"## Unreleased\n| `outbox run`, sink.Options | none |":                      both,
		"## Unreleased\n| `sink.Old` | `sink.Options` |\nUse `outbox run --since`.": both,
		"## Unreleased\n\n## v1\n| `sink.Options` | none |":                         both,
		"## v1\n| `sink.Options` | none |":                                          both,
	} {
		if got := unannouncedBreaks(promised, present, "# Changelog\n"+changelog); !slices.Equal(got, want) {
			t.Errorf("with the changelog %q: got %q, want %q", changelog, got, want)
		}
	}
}

// addCommand adds a command with its flags and subcommands. Each choice of a flag is a name of its
// own, so that a new choice is no break.
func (s surface) addCommand(cmd *cobra.Command) {
	s[cmd.CommandPath()] = "command"
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		name := cmd.CommandPath() + " --" + f.Name
		s[name] = "flag " + f.Value.Type()
		if choices := strings.Split(f.Value.Type(), "|"); len(choices) > 1 {
			s[name] = "flag with choices"
			for _, choice := range choices {
				s[name+" "+choice] = "choice"
			}
		}
		if f.Shorthand != "" {
			s[cmd.CommandPath()+" -"+f.Shorthand] = "short for --" + f.Name
		}
	})
	for _, child := range cmd.Commands() {
		s.addCommand(child)
	}
}

// scrapedMetrics runs a worker, and returns its metrics with their types and labels.
func scrapedMetrics(t *testing.T) surface {
	t.Helper()
	// Some metrics exist only after a delivery, with a dead letter, or during a pause.
	db := pgtest.Database(t)
	insert(t, db, 2)
	execSQL(t, db, "UPDATE events.outbox SET published_at = now() WHERE id = 1")
	execSQL(t, db, "INSERT INTO events.outbox_group VALUES ('app', 1)")
	execSQL(t, db, `INSERT INTO events.outbox_subscriber (name, group_name, since, paused_at)
		VALUES ('app/mail', 'app', '-infinity', now())`)
	execSQL(t, db, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, 'app/mail', aggregate_type, aggregate_id, false, 10, 'refused', 'infinity' FROM events.outbox WHERE id = 1`)
	worker := startWorker(t, db, "--sink", "mail=discard", "--sink", "log=discard", "--admin-addr", "127.0.0.1:0")

	descriptions := make(chan *prometheus.Desc, 1000)
	metrics.New().Describe(descriptions)
	close(descriptions)
	var described []string
	for d := range descriptions {
		described = append(described, captures(`"(outbox_\w+)"`, d.String())...)
	}
	var scrape string
	pgtest.Eventually(t, func() error {
		_, _, scrape = get(t, worker, "GET", "/metrics")
		for _, name := range described {
			if !strings.Contains(scrape, "# TYPE "+name+" ") {
				return fmt.Errorf("/metrics lacks %s; if the metric is new, make scrapedMetrics cause it", name)
			}
		}
		return nil
	})
	// That scrape may have seen only some series of a metric.
	_, _, scrape = get(t, worker, "GET", "/metrics")

	found := make(surface)
	for _, family := range captures(`(?m)^# TYPE (outbox_.*)$`, scrape) {
		name, kind, _ := strings.Cut(family, " ")
		series := captures(`(?m)^`+name+`(?:_count)?\{(.*)\}`, scrape)
		// The labels are part of the type, because a new one breaks queries that join two metrics.
		labels := captures(`(\w+)="`, strings.Join(series, ","))
		found[name] = kind + " {" + strings.Join(labels, ", ") + "}"
	}
	return found
}

// captures returns the distinct values of a pattern's first group, sorted.
func captures(pattern, text string) (values []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		values = append(values, match[1])
	}
	slices.Sort(values)
	return slices.Compact(values)
}
