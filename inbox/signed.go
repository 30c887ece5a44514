package inbox

import (
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/lib/signature"
)

// verify checks the signatures of a request, and returns a fingerprint for each key that has signed
// it. A signature covers no ce- header, so source and id cannot show that a request comes again.
//
// A fingerprint is a hash of the key, the webhook-id and the body. The webhook-id alone would drop
// the events of a second sender that uses the same ids.
func verify(keys signature.Keys, header http.Header, body []byte) (fingerprints []string, err error) {
	signatures := 1 + strings.Count(header.Get("Webhook-Signature"), " ")
	for n := 0; n < len(keys) && len(fingerprints) < signatures; n++ {
		err = keys[n:n+1].Verify(header, body)
		if err != nil {
			continue
		}
		timeless, err := keys[n].Sign(header.Get("Webhook-Id"), time.Unix(0, 0), body)
		if err != nil {
			return nil, err
		}
		hash := sha256.Sum256([]byte(timeless)) // the table must hold no valid signature
		if f := base64.RawURLEncoding.EncodeToString(hash[:16]); !slices.Contains(fingerprints, f) {
			fingerprints = append(fingerprints, f)
		}
	}
	if fingerprints == nil {
		return nil, err
	}
	return fingerprints, nil
}

// independent returns how many of the first entries can share a statement. An entry has to wait
// for an earlier signed one with the same fingerprint or id: only the database knows if that is
// new.
func independent(entries []entry) int {
	signed := make(map[key]bool, 2*len(entries))
	for n, e := range entries {
		if signed[e.row.key] {
			return n
		}
		for _, f := range e.row.fingerprints {
			if signed[key{id: f}] {
				return n
			}
			signed[key{id: f}] = true
			signed[e.row.key] = true
		}
	}
	return len(entries)
}
