package errtext

import "testing"

func TestAnswer(t *testing.T) {
	t.Parallel()
	for lastError, want := range map[string]string{
		"publish to nats://broker:4222: not connected: connection refused": "not connected: connection refused",
		"crm: produce to kafka://[::1]:9092: topic orders does not exist":  "crm: topic orders does not exist",
		"422 amount must be positive":                                      "422 amount must be positive",
		"publish to the ledger: closed":                                    "publish to the ledger: closed",
		"":                                                                 "",
	} {
		if got := WithoutBrokerAddress(lastError); got != want {
			t.Errorf("%q: %q, want %q", lastError, got, want)
		}
	}
}
