package publish

import (
	"strings"
	"testing"
	"time"
)

func TestProgress(t *testing.T) {
	t.Parallel()

	t.Run("is rewritten in place, ten times a second at most", func(t *testing.T) {
		t.Parallel()
		var w strings.Builder
		now := time.Unix(0, 0)
		p := &progress{w: &w, began: now, shown: now}
		for i := range 1000 { // ten seconds
			now = now.Add(10 * time.Millisecond)
			p.show(i, now, "")
		}
		if n := strings.Count(w.String(), "\r"); n != 100 {
			t.Errorf("written %d times in ten seconds", n)
		}
		if strings.Contains(w.String(), "\n") {
			t.Error("goes to the next line")
		}
	})
	t.Run("ends with the whole count, on a line that stays", func(t *testing.T) {
		t.Parallel()
		var w strings.Builder
		p := &progress{w: &w, began: time.Unix(0, 0)}
		p.show(3000, time.Unix(2, 0), "\n")
		if w.String() != "\rpublished 3,000 events in 2s (1,500 a second)\x1b[K\n" {
			t.Errorf("%q", w.String())
		}
	})
	t.Run("one event is not several", func(t *testing.T) {
		t.Parallel()
		var w strings.Builder
		(&progress{w: &w, began: time.Unix(0, 0)}).show(1, time.Unix(1, 0), "\n")
		if w.String() != "\rpublished 1 event in 1s (1 a second)\x1b[K\n" {
			t.Errorf("%q", w.String())
		}
	})
	t.Run("without a terminal there is none", func(t *testing.T) {
		t.Parallel()
		var p *progress
		p.show(1, time.Unix(9, 0), "")
		p.show(1, time.Unix(9, 0), "\n")
	})
}
