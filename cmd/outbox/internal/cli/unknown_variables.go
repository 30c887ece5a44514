package cli

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/internal/lib/values"
)

// otherVariable matches OUTBOX_ variables that are not worth a line in the log. They belong to
// tests and benchmarks, or Kubernetes and Docker define them for a service named "outbox…".
var otherVariable = regexp.MustCompile(`^OUTBOX_((PG|TEST|BENCH)_|UPDATE$|DEBUG_STEP$)|_SERVICE_HOST|_PORT($|_)|_ENV_`)

// findUnknownVariables finds the OUTBOX_ variables that belong to no flag.
func (a *App) findUnknownVariables(cmd *cobra.Command) {
	known := make(map[string]bool)
	VisitFlags(cmd.Root(), func(f *pflag.Flag) { known[VariableName(f.Name)] = true })
	for _, name := range slices.Sorted(maps.Keys(a.Env)) {
		isOurs := strings.HasPrefix(strings.ToUpper(name), "OUTBOX_") && !otherVariable.MatchString(name)
		if isOurs && a.Env[name] != "" && !known[name] {
			a.unknownVariables = append(a.unknownVariables, name)
		}
	}
}

// RejectMisnamed returns an error if an unknown variable asks for something that only flag can
// set. Call it where the flag's default would expose or delete events. asks must judge by the
// value too, because a similar name proves nothing.
func (a *App) RejectMisnamed(flag string, asks func(name, value string) bool) error {
	for _, name := range a.unknownVariables {
		if asks(name, values.Bare(a.Env[name])) {
			return UsageErrorf("the variable %s sets nothing, but has a value for --%s: set %s", name, flag, VariableName(flag))
		}
	}
	return nil
}

// CheckDefaultRetention returns an error if a variable such as OUTBOX_RETENTION_DAYS=365 asks to
// keep events that the default retention would delete.
func (a *App) CheckDefaultRetention(retention time.Duration) error {
	return a.RejectMisnamed("retention", func(name, value string) bool {
		stated, err := values.Duration(value)
		if err != nil { // The name can end with the unit.
			stated, _ = values.Duration(value + name[strings.LastIndex(name, "_")+1:])
		}
		return strings.HasPrefix(name, "OUTBOX_RETENTION") && stated > retention
	})
}

// LogUnknownVariables logs the name of each unknown variable. That is no warning, because the
// variable may belong to the user's service.
func (a *App) LogUnknownVariables(log zerolog.Logger) {
	for _, name := range a.unknownVariables {
		log.Info().Str("variable", name).Msg("variable_ignored")
	}
}
