package main

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// The tests in e2e/recipe_shards_test.go run the whole program, on real servers.

const (
	firstURL  = "postgres://app:secret@localhost/first?sslmode=disable"
	secondURL = "host=localhost dbname=second password=secret"
)

func TestURLsComeFromArgumentsOrVariables(t *testing.T) {
	t.Setenv("ACME_URL", "postgres://localhost/ignored")
	t.Setenv("EU_1_URL", secondURL)
	shards, err := parseShards([]string{"acme=" + firstURL, "eu-1"})
	expect.NoError(t, err)
	expect.Equal(t, "shards", len(shards), 2)
	expect.Equal(t, "URL of acme", shards["acme"], firstURL)
	expect.Equal(t, "URL of eu-1", shards["eu-1"], secondURL)
}

func TestWrongArgumentsAreRefusedWithoutThePassword(t *testing.T) {
	t.Setenv("ACME_URL", "")
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"no arguments":       {nil, "usage:"},
		"URL without a name": {[]string{firstURL}, "argument 1 must begin with a name"},
		"empty name":         {[]string{"acme=" + firstURL, "=" + secondURL}, "argument 2 must begin with a name"},
		"empty URL":          {[]string{"acme="}, "shard acme has no URL"},
		"empty variable":     {[]string{"acme"}, "set ACME_URL"},
		"same name":          {[]string{"acme=" + firstURL, "acme=" + secondURL}, "shard acme is given twice"},
		"same URL":           {[]string{"acme=" + firstURL, "globex=" + firstURL}, "shards acme and globex have the same URL"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := parseShards(c.args)
			expect.Error(t, err, c.want)
			if strings.Contains(err.Error(), "secret") {
				t.Errorf("the error shows the password: %v", err)
			}
		})
	}
}
