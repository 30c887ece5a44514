//go:build unix

package chaos

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// crowdSize is the number of subscribers in a crowded program.
const crowdSize = 20

// crowd fills a program up to crowdSize subscribers. Each of crowdTypes gets a subscriber of its
// own, and the remaining subscribers overlap with others. Half of the events get one of
// these types, in the same aggregates as the other events.
func (s *schedule) crowd(p *program) {
	s.types = strings.Repeat(firstTypes, len(crowdTypes)/len(firstTypes)) + crowdTypes
	wanted := append(strings.Split(crowdTypes, ""), "ab", "bcA", "cde", "aeB")
	var added []subscription
	for _, types := range wanted[:crowdSize-len(p.Subscriptions)] {
		kind := pick(s, plain, plain, batch, transactional, sharing)
		added = append(added, subscription{Name: fmt.Sprint("narrow", len(added)+1), Kind: kind, Types: types, Flaky: pick(s, true, false)})
	}
	// Episodes rely on the first and the last subscriber.
	p.Subscriptions = slices.Insert(p.Subscriptions, 1, added...)
}

func TestSeedsCoverCrowds(t *testing.T) {
	for first := range uint64(21) { // The choice of the group repeats after 3 × 7 seeds.
		crowded := make(map[string]bool)
		for seed := first; seed < first+20; seed++ {
			for _, p := range newSchedule(seed, true, false).programs {
				if len(p.Subscriptions) >= crowdSize {
					crowded[p.Group] = true
				}
			}
		}
		if !crowded[""] || !crowded["shop"] || !crowded["mail"] {
			t.Errorf("20 seeds from %d crowd the groups %v, want the unnamed one, shop and mail", first, crowded)
		}
	}
}
