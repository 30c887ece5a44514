package flagtype

import (
	"time"

	"github.com/spf13/pflag"
)

// PositiveIntVar adds a [PositiveInt] flag that sets p. As with [pflag.IntVar], value is the
// default.
func PositiveIntVar(flags *pflag.FlagSet, p *int, name string, value int, usage string) {
	*p = value
	flags.Var((*PositiveInt)(p), name, usage)
}

// ByteSizeVar is like [PositiveIntVar] for a [ByteSize].
func ByteSizeVar(flags *pflag.FlagSet, p *int, name string, value int, usage string) {
	*p = value
	flags.Var((*ByteSize)(p), name, usage)
}

// DurationVar is like [PositiveIntVar] for a [Duration].
func DurationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var((*Duration)(p), name, usage)
}
