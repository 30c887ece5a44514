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

// verify checks the signatures of a request, and returns a fingerprint for each key that signed it.
// If keys is empty, every request passes, without fingerprints.
//
// Fingerprints detect replayed requests. The event's source and id cannot do that, because the
// signature does not cover the ce- headers. A fingerprint is a hash of the key, the webhook-id and
// the body. Using the webhook-id alone would drop the events of a second sender with the same ids.
func verify(keys signature.Keys, header http.Header, body []byte) (fingerprints []string, err error) {
	signatures := 1 + strings.Count(header.Get("Webhook-Signature"), " ")
	for n := 0; n < len(keys) && len(fingerprints) < signatures; n++ {
		err = keys[n:n+1].Verify(header, body)
		if err != nil {
			continue
		}
		// Signing with a fixed time gives the same result for every attempt of the sender.
		epochSignature, err := keys[n].Sign(header.Get("Webhook-Id"), time.Unix(0, 0), body)
		if err != nil {
			return nil, err
		}
		hash := sha256.Sum256([]byte(epochSignature)) // the table must hold no valid signature
		if f := base64.RawURLEncoding.EncodeToString(hash[:16]); !slices.Contains(fingerprints, f) {
			fingerprints = append(fingerprints, f)
		}
	}
	if fingerprints == nil {
		return nil, err
	}
	return fingerprints, nil
}

// independentPrefix returns the number of leading entries that can share one statement. The prefix
// ends before an entry that has the fingerprint or the key of an earlier signed entry. Its outcome
// depends on whether that earlier entry is new, which only the database knows.
func independentPrefix(entries []entry) int {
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
