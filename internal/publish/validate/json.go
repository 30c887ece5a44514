package validate

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

// Limits of jsonb and of the worker. PostgreSQL stores the numbers of a jsonb as numeric (manual,
// "JSON Types").
const (
	maxIntegerDigits  = 131072
	maxFractionDigits = 16383
	// maxExponent is the smallest exponent that numeric rejects even with a zero mantissa. It is
	// INT_MAX / 2 in PostgreSQL 15, and one more from version 16 on.
	maxExponent = math.MaxInt32 / 2
	// maxDepth is the maximum nesting depth. It is far below the limits of jsonb (13,000 levels
	// with the default max_stack_depth) and of encoding/json (10,000).
	maxDepth = 1000
	// maxTextBytes is the maximum size of a jsonb value. It is applied to the text form too,
	// because numbers expand: 1e131071 is read back as 131,072 digits. PostgreSQL would accept a
	// value whose text form exceeds 1 GB, but could never return it.
	maxTextBytes = 1<<28 - 1
)

// JSON returns an error if text is not a single JSON value, if jsonb would reject it, or if it
// could not be read back.
func JSON(text []byte) error {
	if !json.Valid(text) {
		return notJSON(text)
	}
	return JSONB(text)
}

// notJSON says where text stops being JSON. The text of encoding/json's error quotes the data.
func notJSON(text []byte) error {
	err := json.Unmarshal(text, new(json.RawMessage))
	reason := "unexpected end of JSON input"
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok && syntax.Error() != reason {
		reason = fmt.Sprintf("invalid character at byte %d", syntax.Offset)
	}
	return sanitise.Redacted("is not JSON: "+reason, err)
}

// JSONB is like [JSON], but the caller guarantees that text is valid JSON.
func JSONB(text []byte) error {
	if !utf8.Valid(text) {
		return errors.New("is not valid UTF-8")
	}
	depth := 0
	size := len(text)
	for i := 0; i < len(text); {
		switch c := text[i]; {
		case c == '"':
			n, err := checkString(text[i:])
			if err != nil {
				return fmt.Errorf("string at byte %d %w", i, err)
			}
			i += n
		case c == '-' || '0' <= c && c <= '9':
			n, digits, err := checkNumber(text[i:])
			if err != nil {
				return fmt.Errorf("number at byte %d %w", i, err)
			}
			size += digits
			i += n
		case c == '{' || c == '[':
			depth++
			if depth > maxDepth {
				return errTooDeep
			}
			i++
		case c == '}' || c == ']':
			depth--
			i++
		default:
			i++
		}
	}
	if size > maxTextBytes {
		return fmt.Errorf("takes %d bytes as text, more than %d", size, maxTextBytes)
	}
	return nil
}

var (
	errTooDeep   = fmt.Errorf("is nested more than %d levels deep", maxDepth)
	errOverflow  = fmt.Errorf("has more than %d digits before or %d after the decimal point", maxIntegerDigits, maxFractionDigits)
	errNUL       = errors.New(`contains NUL (\u0000)`)
	errSurrogate = errors.New(`contains half of a surrogate pair (\ud800 to \udfff)`)
)

// checkString checks the escapes of the string at the start of text and returns its length.
func checkString(text []byte) (length int, err error) {
	for i := 1; ; i++ {
		switch text[i] {
		case '"':
			return i + 1, nil
		case '\\':
			i++
			if text[i] != 'u' {
				continue
			}
			unit := codeUnit(text[i+1:])
			i += 4
			switch {
			case unit == 0:
				return 0, errNUL
			case isLowSurrogate(unit):
				return 0, errSurrogate
			case isHighSurrogate(unit):
				if text[i+1] != '\\' || text[i+2] != 'u' || !isLowSurrogate(codeUnit(text[i+3:])) {
					return 0, errSurrogate
				}
				i += 6
			}
		}
	}
}

// codeUnit returns the value of the four hexadecimal digits at the start of text.
func codeUnit(text []byte) uint64 {
	unit, _ := strconv.ParseUint(string(text[:4]), 16, 16) // This cannot fail in valid JSON.
	return unit
}

func isHighSurrogate(unit uint64) bool { return 0xD800 <= unit && unit <= 0xDBFF }
func isLowSurrogate(unit uint64) bool  { return 0xDC00 <= unit && unit <= 0xDFFF }

// checkNumber checks the number at the start of text as PostgreSQL's numeric_in does. It returns
// the number's length in text, and the maximum number of digits that PostgreSQL prints for it.
func checkNumber(text []byte) (length, digits int, err error) {
	i := 0
	if text[i] == '-' {
		i++
	}

	// Count the digits of the mantissa.
	var integer, fraction, leadingZeros int
	allZeros := true
	count := func(part *int) {
		for ; i < len(text) && '0' <= text[i] && text[i] <= '9'; i++ {
			*part++
			allZeros = allZeros && text[i] == '0'
			if allZeros {
				leadingZeros++
			}
		}
	}
	count(&integer)
	if i < len(text) && text[i] == '.' {
		i++
		count(&fraction)
	}

	exponent := 0
	if i < len(text) && (text[i] == 'e' || text[i] == 'E') {
		i++
		start := i
		for i < len(text) && (text[i] == '+' || text[i] == '-' || '0' <= text[i] && text[i] <= '9') {
			i++
		}
		exponent, err = strconv.Atoi(string(text[start:i]))
		if err != nil || exponent >= maxExponent || exponent <= -maxExponent {
			return 0, 0, errOverflow
		}
	}

	scale := max(0, fraction-exponent) // digits after the decimal point
	before := 1                        // digits before the decimal point
	if !allZeros {
		before = max(1, integer+exponent-leadingZeros)
	}
	if scale > maxFractionDigits || before > maxIntegerDigits {
		return 0, 0, errOverflow
	}
	return i, scale + before, nil
}
