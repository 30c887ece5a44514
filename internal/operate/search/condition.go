package search

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/operate/pgvalue"
)

// Limits of [Query].Data. They keep paths and numbers small enough for PostgreSQL to parse.
const (
	maxConditions     = 16
	maxConditionBytes = 2048
)

// These errors never quote the condition, because it can contain personal data and callers may log
// them.
var (
	errNoCondition   = errors.New("a search in the data needs PATH=VALUE, such as order_id=17 or customer.id=17")
	errEmptyValue    = errors.New(`the value after = is missing: write "" for an empty string`)
	errArrayIndex    = errors.New("a path has no brackets: items.sku=A1 matches any element of items")
	errOperator      = errors.New("a search in the data only compares with a single =, as in order_id=17")
	errConditionText = errors.New("a search in the data must be UTF-8 text without NUL")
)

// quotedPattern matches a string in double quotes, with backslash escapes.
const quotedPattern = `"(?:[^"\\]|\\.)*"`

var (
	// pathStep matches a field name, quoted or plain, and the "." or "=" that follows it.
	pathStep = regexp.MustCompile(`^\s*(` + quotedPattern + `|[^".=\s][^".=]*?)\s*([.=])`)
	// scalar matches a JSON boolean, null or number. The exponent has at most three digits, because
	// a longer one could overflow PostgreSQL's numeric type.
	scalar = regexp.MustCompile(`^(true|false|null|-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d{1,3})?)$`)
)

// condition is one parsed PATH=VALUE element of [Query].Data.
type condition struct {
	path   []string // field names, outermost first
	values []string // JSON values, one of which the field must equal
}

func parseCondition(text string) (condition, error) {
	if len(text) > maxConditionBytes {
		return condition{}, fmt.Errorf("a search in the data is longer than %d bytes", maxConditionBytes)
	}
	if !pgvalue.IsText(text) {
		return condition{}, errConditionText
	}
	path, rest, err := parsePath(text)
	if err != nil {
		return condition{}, err
	}
	values, err := parseValue(strings.TrimSpace(rest))
	return condition{path, values}, err
}

// parsePath splits a condition into the field names before the "=" and the text after it.
func parsePath(text string) (path []string, rest string, err error) {
	for {
		step := pathStep.FindStringSubmatch(text)
		if step == nil {
			return nil, "", errNoCondition
		}
		name := step[1]
		switch {
		case name[0] == '"':
			name, err = unquoteJSON(name)
		case strings.ContainsAny(name, "[]"):
			err = errArrayIndex
		case strings.ContainsAny(name, "!<>~"):
			err = errOperator
		}
		if err != nil {
			return nil, "", err
		}
		path = append(path, name)
		text = text[len(step[0]):]
		if step[2] == "=" {
			return path, text, nil
		}
	}
}

// parseValue returns the JSON values that text matches. For example, 17 without quotes matches both
// the number and the string. Numbers are not converted, so that they keep every digit.
func parseValue(text string) ([]string, error) {
	switch {
	case text == "":
		return nil, errEmptyValue
	case text[0] == '=':
		return nil, errOperator
	case text[0] == '"':
		value, err := unquoteJSON(text)
		return []string{quoteJSON(value)}, err
	case scalar.MatchString(text):
		return []string{text, quoteJSON(text)}, nil
	}
	return []string{quoteJSON(text)}, nil
}

func unquoteJSON(quoted string) (string, error) {
	var text string
	if err := json.Unmarshal([]byte(quoted), &text); err != nil {
		return "", errors.New("a name or value in quotes must be a valid JSON string")
	}
	if !pgvalue.IsText(text) {
		return "", errConditionText
	}
	return text, nil
}

func quoteJSON(text string) string {
	quoted, _ := json.Marshal(text) // A string always marshals.
	return string(quoted)
}

// CompileConditions returns an SQL/JSON path predicate that requires all conditions to hold, and
// the predicate's variables as a JSON object. The predicate is empty if there are no conditions. It
// uses the default lax mode, in which an array matches if any of its elements does.
func CompileConditions(texts []string) (predicate, variables string, err error) {
	if len(texts) > maxConditions {
		return "", "", fmt.Errorf("a search takes at most %d values in the data", maxConditions)
	}
	var comparisons, members []string
	for i, text := range texts {
		c, err := parseCondition(text)
		if err != nil {
			return "", "", err
		}
		steps := []string{"$"}
		for _, name := range c.path {
			steps = append(steps, quoteJSON(name))
		}
		comparisons = append(comparisons, fmt.Sprintf("%s == $v%d", strings.Join(steps, "."), i))
		members = append(members, fmt.Sprintf(`"v%d": [%s]`, i, strings.Join(c.values, ", ")))
	}
	return strings.Join(comparisons, " && "), "{" + strings.Join(members, ", ") + "}", nil
}
