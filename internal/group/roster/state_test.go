package roster

import "testing"

func TestRegistrationOfAGroup(t *testing.T) {
	tests := []struct {
		name  string
		other record
		want  int64
	}{
		{"all active subscribers have the token", record{status: active, registration: 7}, 7},
		{"a missing subscriber needs none", record{status: missing}, 7},
		{"an active subscriber has none", record{status: active}, 0},
		{"the tokens differ", record{status: active, registration: 9}, 0},
	}
	for _, test := range tests {
		s := state{records: map[string]record{"ledger": {status: active, registration: 7}, "mail": test.other}}
		for range 100 { // The order of the map must not matter.
			if got := s.registration(); got != test.want {
				t.Fatalf("registration = %d, want %d: %s", got, test.want, test.name)
			}
		}
	}
}
