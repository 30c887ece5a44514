package brokertest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink/brokertest/kraft"
)

// cluster is a real Kafka, with the actions of an operator. Each action waits until a broker has
// learned of it from the controller.
type cluster struct{ *kraft.Cluster }

// realKafka starts a cluster.
func realKafka(t *testing.T, o kraft.Options) cluster {
	t.Helper()
	onlyFor(t, "kafka")
	return cluster{kraft.Start(t, o)}
}

// createTopic creates a topic with settings of the form name=value.
func (c cluster) createTopic(t *testing.T, name string, partitions int32, settings ...string) {
	t.Helper()
	configs := map[string]*string{}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		configs[key] = &value
	}
	_, err := c.Admin.CreateTopic(t.Context(), partitions, -1, configs, name)
	must(t, err)
	c.awaitPartitions(t, name, int(partitions))
}

func (c cluster) deleteTopic(t *testing.T, name string) {
	t.Helper()
	_, err := c.Admin.DeleteTopic(t.Context(), name)
	must(t, err)
	c.awaitPartitions(t, name, 0)
}

// awaitPartitions waits until so many partitions of a topic have a leader that serves them.
func (c cluster) awaitPartitions(t *testing.T, name string, want int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		ends, err := c.Admin.ListEndOffsets(t.Context(), name)
		served := 0
		for _, end := range ends[name] {
			if end.Err == nil {
				served++
			}
		}
		if served != want {
			return fmt.Errorf("topic %s has %d partitions, want %d: %v", name, served, want, err)
		}
		return nil
	})
}

// addUser creates a user without permissions, and returns the URL with which that user reaches a
// topic. The URL ends in an option.
func (c cluster) addUser(t *testing.T, name, topic string) string {
	t.Helper()
	c.setPassword(t, name, "secret", kadm.ScramSha512)
	return fmt.Sprintf("kafka://%s:secret@%s/%s?sasl=scram-sha-512", name, c.Brokers[0].LoginAddress, topic)
}

func (c cluster) setPassword(t *testing.T, name, password string, mechanism kadm.ScramMechanism) {
	t.Helper()
	user := kadm.UpsertSCRAM{User: name, Password: password, Mechanism: mechanism, Iterations: 4096}
	altered, err := c.Admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user})
	must(t, err)
	must(t, altered.Error())
	pgtest.Eventually(t, func() error {
		described, err := c.Admin.DescribeUserSCRAMs(t.Context(), name)
		if err != nil {
			return err
		}
		return described.Error()
	})
}

// acl begins a permission. Complete it with Topics or Groups.
func acl(user string, operations ...kadm.ACLOperation) *kadm.ACLBuilder {
	return kadm.NewACLs().Allow("User:" + user).AllowHosts("*").Operations(operations...).ResourcePatternType(kadm.ACLPatternLiteral)
}

func (c cluster) grant(t *testing.T, permission *kadm.ACLBuilder) {
	t.Helper()
	_, err := c.Admin.CreateACLs(t.Context(), permission)
	must(t, err)
	c.awaitACL(t, permission, true)
}

func (c cluster) revoke(t *testing.T, permission *kadm.ACLBuilder) {
	t.Helper()
	_, err := c.Admin.DeleteACLs(t.Context(), permission)
	must(t, err)
	c.awaitACL(t, permission, false)
}

func (c cluster) awaitACL(t *testing.T, permission *kadm.ACLBuilder, want bool) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		results, err := c.Admin.DescribeACLs(t.Context(), permission)
		for _, result := range results {
			if granted := len(result.Described) > 0; granted != want {
				return fmt.Errorf("granted: %t, want %t: %+v", granted, want, result)
			}
		}
		return err
	})
}
