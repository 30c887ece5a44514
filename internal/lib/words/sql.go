package words

import "strings"

// SQLLiteral quotes text as an SQL string literal.
func SQLLiteral(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
