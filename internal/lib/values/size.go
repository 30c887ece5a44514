package values

import (
	"errors"
	"math"
	"regexp"
	"strconv"
)

var (
	sizeShape = regexp.MustCompile(`^(?:(\d+)\s*(?:b|bytes?)?|(\d+(?:\.\d+)?)\s*([kmg])i?b?)$`)
	sizeUnits = map[string]float64{"": 1, "k": 1 << 10, "m": 1 << 20, "g": 1 << 30}
)

// Size parses a positive number of bytes below 2 GiB. All units are powers of 1,024, as in
// postgresql.conf, so 4MiB, 4Mi, 4MB and 4m are equal.
func Size(text string) (int, error) {
	if parts := sizeShape.FindStringSubmatch(Word(text)); parts != nil {
		n, err := strconv.ParseFloat(parts[1]+parts[2], 64)
		if bytes := n * sizeUnits[parts[3]]; err == nil && bytes >= 1 && bytes <= math.MaxInt32 {
			return int(bytes), nil
		}
	}
	return 0, errors.New("is not a size greater than zero and below 2GiB, such as 4MiB, 512KiB or 1048576")
}
