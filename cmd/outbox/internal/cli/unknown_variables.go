package cli

import (
	"errors"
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
// benchmarks, or Kubernetes and Docker define them for a service named "outbox…".
var otherVariable = regexp.MustCompile(`^OUTBOX_((PG|TEST|BENCH)_|UPDATE$|DEBUG_STEP$)|_SERVICE_(HOST|PORT)|_PORT_\d+_|_ENV_`)

// servicePort matches the value of the variable …_PORT that Kubernetes and Docker define.
var servicePort = regexp.MustCompile(`^(tcp|udp|sctp)://`)

// checkUnknownVariables rejects each OUTBOX_ variable that looks like a misspelling of one that cmd
// would read. Other unknown names may belong to the user's service, so long-running commands only
// log them. Values are never shown.
func (a *App) checkUnknownVariables(cmd *cobra.Command) error {
	if _, ignores := cmd.Annotations[NoVariablesAnnotation]; ignores {
		return nil
	}
	known := make(map[string]bool)
	VisitFlags(cmd.Root(), func(f *pflag.Flag) { known[VariableName(f.Name)] = true })
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		value := a.Env[name]
		isPort := strings.HasSuffix(name, "_PORT") && servicePort.MatchString(value)
		isOurs := strings.HasPrefix(strings.ToUpper(name), "OUTBOX_") && !isPort && !otherVariable.MatchString(name)
		if isOurs && value != "" && !known[name] {
			a.unknownVariables = append(a.unknownVariables, name)
		}
	}

	var read []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		_, flagOnly := f.Annotations[FlagOnlyAnnotation]
		overridden := f.Changed && !a.SetByVariable(f.Name)
		if !flagOnly && !overridden && f.Name != "help" && f.Name != "version" {
			read = append(read, VariableName(f.Name))
		}
	})
	if err := a.rejectMisspellings(read...); err != nil {
		return err
	}
	log := a.commandLogger(cmd)
	for _, name := range a.unknownVariables {
		log.Info().Str("variable", name).Msg("variable_ignored")
	}
	return nil
}

// rejectMisspellings returns an error for each unknown variable that resembles one of variables.
// The intended setting could be a signing secret, a sink's types or the retention.
func (a *App) rejectMisspellings(variables ...string) (err error) {
	for _, name := range a.unknownVariables {
		if meant := nearestVariable(strings.ToUpper(name), variables); meant != "" {
			err = errors.Join(err, UsageErrorf("the variable %s sets nothing, but looks like %s: correct its name, or unset it", name, meant))
		}
	}
	return err
}

// commandLogger returns the logger of a long-running command. Other commands get a no-op logger.
func (a *App) commandLogger(cmd *cobra.Command) zerolog.Logger {
	switch CommandName(cmd) {
	case "run":
		return NewLogger(a.Stderr, cmd.Flag("log-level").Value.String(), cmd.Flag("log-format").Value.String())
	case "receive", "console":
		return NewLogger(a.Stderr, "info", "auto")
	}
	return zerolog.Nop()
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
