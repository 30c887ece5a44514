// Package help lays out the output of --help for the width of the terminal.
//
// Cobra's templates cannot replace it. They wrap neither prose nor examples, and pflag indents all
// descriptions by the longest flag, which can leave less than half of a line for the text.
package help
