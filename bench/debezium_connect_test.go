package bench

import (
	"io"
	"net/http"
	"syscall"
	"testing"

	"github.com/outbox/outbox/sink/brokertest/debezium"
)

// tunedConnector removes Debezium's waits, and the schema that it wraps around each message.
var tunedConnector = []string{
	"poll.interval.ms=1",
	"producer.override.linger.ms=0",
	"producer.override.batch.size=262144",
	"key.converter=org.apache.kafka.connect.storage.StringConverter",
	"value.converter=org.apache.kafka.connect.storage.StringConverter",
}

const connectorName = "router"

// connectRelay is Debezium. Its connector stops and resumes within one JVM, which stays warm.
type connectRelay struct {
	owner    *testing.B // The JVM ends with it.
	settings []string
	connect  *debezium.Connect
}

func (*connectRelay) prepare(t *turn) string {
	t.exec(t.sessions[0], `CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL,
		aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload jsonb)`)
	return "INSERT INTO outboxevent VALUES (gen_random_uuid(), $1, $2, 'OrderPlaced', $3::text::jsonb)"
}

func (r *connectRelay) start(t *turn) {
	if r.connect != nil {
		must(t.b, syscall.Kill(r.pid(), syscall.SIGCONT))
		r.request(t.b, http.MethodPut, "resume")
		return
	}
	connector := debezium.Connector{Name: connectorName, Database: t.url(turnDatabase), Settings: r.settings}
	r.connect = debezium.Start(r.owner, debezium.Options{Kafka: t.kafka.Address(), Measured: true, Connectors: []debezium.Connector{connector}})
}

func (*connectRelay) settle(t *turn) {
	t.await("SELECT EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming')")
}

func (r *connectRelay) stop(t *turn) {
	r.request(t.b, http.MethodPut, "stop")
	t.await("SELECT NOT active FROM pg_replication_slots")
}

func (r *connectRelay) park(t *turn) {
	r.request(t.b, http.MethodDelete, "offsets")
	must(t.b, syscall.Kill(r.pid(), syscall.SIGSTOP))
}

func (r *connectRelay) pid() int { return r.connect.PID() }

func (r *connectRelay) request(b *testing.B, method, path string) {
	b.Helper()
	request, err := http.NewRequestWithContext(b.Context(), method, r.connect.URL+"/connectors/"+connectorName+"/"+path, nil)
	must(b, err)
	request.Close = true
	client := http.Client{Timeout: stepTimeout}
	response, err := client.Do(request)
	must(b, err)
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		body, _ := io.ReadAll(response.Body)
		b.Fatalf("%s %s: %s: %s", method, request.URL, response.Status, body)
	}
}
