package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// receiver is a service that transfers are posted to: the mail service, or the pilot's webhook.
type receiver struct {
	t   *testing.T
	url string

	mu       sync.Mutex
	accepted map[uuid.UUID]int  // how often each transfer was accepted, by its id
	refusing map[uuid.UUID]bool // the ids of the transfers that get an error
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{t: t, accepted: map[uuid.UUID]int{}, refusing: map[uuid.UUID]bool{}}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.url = server.URL
	return r
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var posted transfer
	err := json.NewDecoder(request.Body).Decode(&posted)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusing[posted.ID] {
		http.Error(w, "the mailbox is full", http.StatusInternalServerError)
		return
	}
	r.accepted[posted.ID]++
}

// refuse makes the receiver answer 500 for a transfer, until stopRefusing.
func (r *receiver) refuse(t transfer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusing[t.ID] = true
}

func (r *receiver) stopRefusing() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.refusing)
}

// deliveries returns how often the receiver has accepted a transfer.
func (r *receiver) deliveries(t transfer) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.accepted[t.ID]
}

// await waits until the receiver has accepted all the transfers.
func (r *receiver) await(transfers ...transfer) {
	r.t.Helper()
	pgtest.Eventually(r.t, func() error {
		for _, t := range transfers {
			if r.deliveries(t) == 0 {
				return fmt.Errorf("transfer %s of %d cents has not arrived", t.ID, t.Amount)
			}
		}
		return nil
	})
}
