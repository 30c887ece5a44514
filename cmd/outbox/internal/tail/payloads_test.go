package tail

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/states"
)

// A page ends with the payload whose text reaches pageBytes, however small it is on disk.
func TestPagesAreBoundedByText(t *testing.T) {
	t.Parallel()
	const (
		letters = "to_jsonb(repeat('x', size))"
		digits  = "to_jsonb(array_fill(1e99999, ARRAY[size / 100000]))" // small without compression
		mb      = 1_000_000
		deleted = 0
	)
	for name, c := range map[string]struct {
		storage, payload string
		sizes, want      []int
	}{
		"small":        {"EXTENDED", letters, slices.Repeat([]int{3000}, pageSize), []int{pageSize}},
		"compressed":   {"EXTENDED", letters, slices.Repeat([]int{100_000}, 50), []int{42, 8}},
		"uncompressed": {"EXTERNAL", letters, slices.Repeat([]int{mb}, 6), []int{5, 1}},
		"long numbers": {"EXTERNAL", digits, slices.Repeat([]int{mb}, 6), []int{5, 1}},
		"mixed":        {"EXTENDED", letters, []int{1, 1, 5 * mb, 5 * mb, 1, 1}, []int{3, 1, 2}},
		"deleted":      {"EXTENDED", letters, []int{deleted, 1, deleted, 5 * mb, deleted, 1}, []int{2, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			db.Exec(t, "ALTER TABLE events.outbox ALTER payload SET STORAGE "+c.storage)
			db.Exec(t, `INSERT INTO events.outbox (id, aggregate_type, aggregate_id, event_type, payload)
				SELECT id, 'report', gen_random_uuid(), 'Rendered', `+c.payload+`
				FROM unnest($1::int[]) WITH ORDINALITY s (size, id) WHERE size > 0`, c.sizes)
			conn, err := db.Pool.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Release()
			reader := &tail{conn: conn.Conn()}
			for i := range c.sizes {
				reader.pending = append(reader.pending, stateLine{row: states.Event{ID: int64(i + 1)}, first: true})
			}

			var got []int
			for range c.want {
				lines, err := reader.takePending(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, len(lines))
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("the pages have %v events, want %v: a page ends at %d bytes of text", got, c.want, pageBytes)
			}
		})
	}
}
