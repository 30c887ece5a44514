package deploys

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"
)

// failure is a history with the error that it caused.
type failure struct {
	history history
	err     error
}

// shrink leaves out ever smaller parts of a history, for as long as the same fault appears.
func (s *stage) shrink(t *testing.T, f failure) failure {
	kind, isFault := errors.AsType[fault](f.err)
	if !isFault {
		return f
	}
	deadline := time.Now().Add(*shrinkFor)
	for size := max(1, len(f.history.steps)/3); size > 0; size /= 2 {
		tried := 0
		for time.Now().Before(deadline) {
			candidates := simpler(f.history, size)
			if tried >= len(candidates) {
				break
			}
			results := s.playAll(t, candidates[tried:min(tried+shrinkAtOnce, len(candidates))])
			i := slices.IndexFunc(results, func(r failure) bool { return errors.Is(r.err, kind) })
			if i < 0 {
				tried += len(results)
				continue
			}
			f = results[i]
			tried += i
		}
	}
	return f
}

// shrinkAtOnce is how many candidates play at once. Only the first that fails is of use.
const shrinkAtOnce = 3

// simpler returns the variants of h that lack size consecutive steps, or one setting.
func simpler(h history, size int) (variants []history) {
	for end := len(h.steps); end > 0; end -= size {
		steps := slices.Concat(h.steps[:max(0, end-size)], h.steps[end:])
		variants = append(variants, history{h.settings, steps})
	}
	for i := 1; i < len(h.settings); i++ { // The first setting says whether the group has a name.
		variants = append(variants, history{slices.Concat(h.settings[:i], h.settings[i+1:]), h.steps})
	}
	return variants
}

func (s *stage) playAll(t *testing.T, histories []history) []failure {
	results := make([]failure, len(histories))
	var playing sync.WaitGroup
	for i, h := range histories {
		playing.Go(func() {
			t.Run("shrink", func(t *testing.T) { results[i] = failure{h, s.play(t, h, allEvents)} })
		})
	}
	playing.Wait()
	return results
}

func (s *stage) reportShrunk(t *testing.T, f failure) {
	if *shrinkFor > 0 {
		short := s.shrink(t, f)
		t.Errorf("shrunk: %v\n-story '%s'", short.err, short.history)
	}
}
