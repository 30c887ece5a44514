package cli

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/internal/lib/words"
)

// otherVariable matches variables that set no flag and are no mistake: those of tests, benchmarks
// and the demo, and those that Kubernetes makes for a Service whose name begins with "outbox".
var otherVariable = regexp.MustCompile(`^OUTBOX_((PG|TEST|BENCH|DEMO)_|UPDATE$)|_SERVICE_(HOST|PORT)|_PORT_\d+_`)

// reportUnknownVariables warns of each variable that is nearly one of a flag. Other unknown names
// may belong to the service, so only a log mentions them. Values are never shown.
func (a *App) reportUnknownVariables(cmd *cobra.Command) {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		return
	}
	var known, settable []string
	VisitFlags(cmd.Root(), func(f *pflag.Flag) {
		known = append(known, VariableName(f.Name))
		if _, excluded := f.Annotations[FlagOnlyAnnotation]; !excluded && f.Name != "help" {
			settable = append(settable, VariableName(f.Name))
		}
	})
	log, logs := a.logOf(cmd)
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		upper := strings.ToUpper(name)
		value := a.Env[name]
		if !strings.HasPrefix(upper, "OUTBOX_") || value == "" || slices.Contains(known, name) ||
			otherVariable.MatchString(name) || strings.HasSuffix(name, "_PORT") && strings.HasPrefix(value, "tcp://") {
			continue
		}
		switch meant := nearestVariable(upper, settable); {
		case meant == "":
			log.Info().Str("variable", name).Msg("variable_ignored")
		case logs:
			log.Warn().Str("variable", name).Str("did_you_mean", meant).Msg("variable_ignored")
		default:
			fmt.Fprintf(a.Stderr, "outbox: %s is ignored: did you mean %s?\n", words.Clean(name), meant)
		}
	}
}

// logOf returns the log of a command whose standard error is one.
func (a *App) logOf(cmd *cobra.Command) (log zerolog.Logger, logs bool) {
	switch CommandName(cmd) {
	case "run":
		return NewLogger(a.Stderr, cmd.Flag("log-level").Value.String(), cmd.Flag("log-format").Value.String()), true
	case "receive", "console":
		return NewLogger(a.Stderr, "info", "auto"), true
	}
	return zerolog.Nop(), false
}

// nearestVariable returns the variable that name was probably meant to be, or "". That one differs
// by at most a third of the letters, or by whole words at one end.
func nearestVariable(name string, variables []string) (nearest string) {
	given := strings.TrimPrefix(name, "OUTBOX_")
	least := math.MaxInt
	extends := func(long, short string) bool {
		return strings.HasPrefix(long, short+"_") || strings.HasSuffix(long, "_"+short)
	}
	for _, variable := range variables {
		known := strings.TrimPrefix(variable, "OUTBOX_")
		if n := edits(given, known); n < least && (n <= len(known)/3 || extends(given, known) || extends(known, given)) {
			nearest = variable
			least = n
		}
	}
	return nearest
}

// edits counts the insertions, deletions, replacements and swaps of neighbours that turn a into b.
func edits(a, b string) int {
	var before, above []int // the two previous rows of the table of distances between prefixes
	for i := range len(a) + 1 {
		row := make([]int, len(b)+1)
		for j := range row {
			switch {
			case i == 0 || j == 0:
				row[j] = i + j
			case a[i-1] == b[j-1]:
				row[j] = above[j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				row[j] = 1 + min(before[j-2], above[j], row[j-1])
			default:
				row[j] = 1 + min(above[j-1], above[j], row[j-1])
			}
		}
		before = above
		above = row
	}
	return above[len(b)]
}
