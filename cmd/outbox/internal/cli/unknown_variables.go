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

// otherVariable matches legitimate OUTBOX_ variables that set no flag. They belong to tests and
// benchmarks, or Kubernetes defines them for a Service named "outbox…".
var otherVariable = regexp.MustCompile(`^OUTBOX_((PG|TEST|BENCH)_|UPDATE$|DEBUG_STEP$)|_SERVICE_(HOST|PORT)|_PORT_\d+_`)

// reportUnknownVariables warns about each OUTBOX_ variable that looks like a misspelling. Other
// unknown names may belong to the user's service, so only long-running commands log them, at info
// level. Values are never shown.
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
	log, logs := a.commandLogger(cmd)
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		upper := strings.ToUpper(name)
		value := a.Env[name]
		if !strings.HasPrefix(upper, "OUTBOX_") || value == "" || slices.Contains(known, name) {
			continue
		}
		isKubernetesPort := strings.HasSuffix(name, "_PORT") && strings.HasPrefix(value, "tcp://")
		if isKubernetesPort || otherVariable.MatchString(name) {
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

// commandLogger returns the logger of a long-running command. Other commands get a no-op logger.
func (a *App) commandLogger(cmd *cobra.Command) (log zerolog.Logger, logs bool) {
	switch CommandName(cmd) {
	case "run":
		return NewLogger(a.Stderr, cmd.Flag("log-level").Value.String(), cmd.Flag("log-format").Value.String()), true
	case "receive", "console":
		return NewLogger(a.Stderr, "info", "auto"), true
	}
	return zerolog.Nop(), false
}

// nearestVariable returns the variable that name was probably meant to be, or "". A match differs
// in at most a third of its letters, or by whole words at one end.
func nearestVariable(name string, variables []string) (nearest string) {
	given := strings.TrimPrefix(name, "OUTBOX_")
	minDistance := math.MaxInt
	extends := func(long, short string) bool {
		return strings.HasPrefix(long, short+"_") || strings.HasSuffix(long, "_"+short)
	}
	for _, variable := range variables {
		known := strings.TrimPrefix(variable, "OUTBOX_")
		n := words.EditDistance(given, known)
		isSimilar := n <= len(known)/3 || extends(given, known) || extends(known, given)
		if isSimilar && n < minDistance {
			nearest = variable
			minDistance = n
		}
	}
	return nearest
}
