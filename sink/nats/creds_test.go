package nats

import (
	"bytes"
	"crypto/ed25519"
	"testing"

	client "github.com/nats-io/nats.go"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

func TestCredsFileInEveryForm(t *testing.T) {
	const creds = `-----BEGIN NATS USER JWT-----
a.b.c
------END NATS USER JWT------

-----BEGIN USER NKEY SEED-----
SUAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAEQ
------END USER NKEY SEED------
`
	for name, form := range saved.UnreadableForms(creds) {
		if _, err := readCreds(saved.File(t, form.Content)); !form.IsRefusedBy(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
	nonce := []byte("nonce")
	want := ed25519.Sign(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), nonce)
	for name, form := range saved.Forms(creds) {
		t.Setenv("CREDS", saved.File(t, form))
		var user client.Options
		if err := credsFile("$CREDS")(&user); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if jwt, err := user.UserJWT(); jwt != "a.b.c" {
			t.Errorf("%s: JWT %q, %v", name, jwt, err)
		}
		if signature, err := user.SignatureCB(nonce); !bytes.Equal(signature, want) {
			t.Errorf("%s: signature %x, %v", name, signature, err)
		}
	}
}
