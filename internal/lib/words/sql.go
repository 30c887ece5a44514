package words

import "strings"

// SQLLiteral quotes a text as a string constant of SQL.
func SQLLiteral(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
