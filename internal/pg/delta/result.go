package delta

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"strings"
)

// result holds a query's rows, in the format of PostgreSQL's record_send. It is never modified.
type result [][]byte

// row returns the row at a position, from 1. An empty row follows the last one.
func (r result) row(position int) []byte {
	if position > len(r) {
		return nil
	}
	return r[position-1]
}

// digests returns the parameter `known` of ChangedRows.
func (r result) digests() string {
	entries := make([]string, len(r)+1)
	for i := range entries {
		digest := sha256.Sum256(r.row(i + 1))
		entries[i] = fmt.Sprintf(`"%s":%d`, base64.StdEncoding.EncodeToString(digest[:]), i+1)
	}
	return "{" + strings.Join(entries, ",") + "}"
}

// apply returns the result that the rows of ChangedRows describe.
func (r result) apply(changes [][]byte) (next result) {
	was := 0 // the current row's position in r, or 0 for a new row
	for {
		was++
		var row []byte
		if len(changes) > 0 && int32At(changes[0], 0) == len(next)+1 {
			was = int32At(changes[0], 4)
			row = changes[0][8:]
			changes = changes[1:]
		}
		if was > 0 {
			row = r.row(was)
		}
		if len(row) == 0 {
			return next
		}
		next = append(next, row)
	}
}

func int32At(b []byte, offset int) int { return int(int32(binary.BigEndian.Uint32(b[offset:]))) }
