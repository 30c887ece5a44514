package console

import (
	"context"
	"net/http"
	"slices"
	"sync"

	"github.com/outbox/outbox/internal/pg/delta"
)

// maxLivePages bounds the memory of [livePages]. A page that has dropped out downloads all its rows
// again.
const maxLivePages = 8

// livePages remembers the rows of the pages that refresh themselves, so that a refresh downloads
// only what has changed.
type livePages struct {
	mu     sync.Mutex
	recent []*livePage // the latest first
}

type livePage struct {
	uri  string
	rows delta.Cache
}

func (l *livePages) show(w http.ResponseWriter, r *http.Request, show func(http.ResponseWriter, *http.Request) error) error {
	page := l.use(r.URL.RequestURI())
	return page.rows.Read(r.Context(), func(ctx context.Context) error { return show(w, r.WithContext(ctx)) })
}

// use moves a page to the front, or adds it there.
func (l *livePages) use(uri string) *livePage {
	l.mu.Lock()
	defer l.mu.Unlock()
	page := &livePage{uri: uri}
	i := slices.IndexFunc(l.recent, func(p *livePage) bool { return p.uri == uri })
	if i >= 0 {
		page = l.recent[i]
		l.recent = slices.Delete(l.recent, i, i+1)
	}
	l.recent = slices.Insert(l.recent[:min(len(l.recent), maxLivePages-1)], 0, page)
	return page
}
