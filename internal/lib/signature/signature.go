// Package signature signs and verifies HTTP requests according to Standard Webhooks
// (https://www.standardwebhooks.com).
package signature

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
)

const secretPrefix = "whsec_"

var errSecret = errors.New(`a webhook secret must be "whsec_" followed by the key in base64 (standard alphabet, with padding)`)

// Keys are the secrets that a sender and a receiver share. Having several allows key rotation, in
// which one side changes before the other.
type Keys []*standardwebhooks.Webhook

// Parse decodes secrets. Each string may hold several, separated by white space.
func Parse(secrets []string) (Keys, error) {
	var k Keys
	for _, secret := range strings.Fields(strings.Join(secrets, " ")) {
		// The library would accept an empty key, and one without the prefix.
		if key, found := strings.CutPrefix(secret, secretPrefix); !found || key == "" {
			return nil, errSecret
		}
		webhook, err := standardwebhooks.NewWebhook(secret)
		if err != nil {
			return nil, errSecret
		}
		k = append(k, webhook)
	}
	return k, nil
}

// Sign sets the signature headers, with one signature per key. Without keys it does nothing. at
// must be the time of this attempt, because receivers reject old timestamps.
func (k Keys) Sign(header http.Header, id string, at time.Time, body []byte) error {
	if len(k) == 0 {
		return nil
	}
	signatures := make([]string, len(k))
	for i, webhook := range k {
		signature, err := webhook.Sign(id, at, body)
		if err != nil {
			return fmt.Errorf("sign: %w", err)
		}
		signatures[i] = signature
	}
	header.Set(standardwebhooks.HeaderWebhookID, id)
	header.Set(standardwebhooks.HeaderWebhookTimestamp, strconv.FormatInt(at.Unix(), 10))
	header.Set(standardwebhooks.HeaderWebhookSignature, strings.Join(signatures, " "))
	return nil
}

// Verify returns an error unless one of the keys has signed the request, with a timestamp within 5
// minutes of now. Without keys it accepts everything.
func (k Keys) Verify(header http.Header, body []byte) (err error) {
	for _, webhook := range k {
		err = webhook.Verify(body, header)
		if err == nil {
			return nil
		}
	}
	return err
}
