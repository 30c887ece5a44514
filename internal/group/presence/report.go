// Package presence lets workers report to operators where they run and what is wrong with them.
// Each worker maintains one row of events.outbox_replica, which it writes when something changes.
//
// Reports are purely informational. Only advisory locks decide which worker delivers.
package presence

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// Report is a worker's description of itself. Other releases read its JSON, so fields may be added
// but not changed or removed.
type Report struct {
	Process
	// Session is the backend pid of the session that holds the worker's locks. It is 0 for a
	// standby behind a transaction pooler, and while the worker cannot connect.
	Session int32  `json:"-"`
	Group   string `json:"group"`
	Pooled  bool   `json:"pooled,omitzero"`
	Audit   bool   `json:"audit,omitzero"`
	// Subscribers lists the subscribers' names, one per line.
	Subscribers string `json:"subscribers"`
	// Subscriptions is a checksum of the subscribers and their types.
	Subscriptions uint32 `json:"subscriptions"`
	Fault         Fault  `json:"fault,omitzero"`
	// StandbyPatterns holds a standby's event types as LIKE patterns, and is nil for an owner. The
	// active workers do not report events of these types as dead letters.
	StandbyPatterns *[]string `json:"standby_patterns,omitzero"`
	// Limits is nil if there are none. It is a pointer, so that reports stay comparable.
	Limits *Limits `json:"limits,omitzero"`
	// Pauses is nil if there are none. It is a pointer for the same reason.
	Pauses *Pauses `json:"pauses,omitzero"`
	// Stop is set while a shutdown waits for handlers.
	Stop Stop `json:"stop,omitzero"`
	// LastRun is set only in the report that a drain leaves behind.
	LastRun *Run `json:"last_run,omitzero"`
}

// Stop describes a shutdown that is in progress.
type Stop struct {
	Calls int       `json:"calls"` // the handler calls that are still running
	By    time.Time `json:"by"`    // when they will be cancelled, by the database's clock
}

// Process identifies the process in which a worker runs.
type Process struct {
	Host    string `json:"host"` // the host name, or the pod name on Kubernetes
	ID      int    `json:"process_id"`
	Program string `json:"program"` // the name of the executable
	Version string `json:"version"` // the version of Outbox
}

// ThisProcess describes the running process. Fields that cannot be determined are left empty.
func ThisProcess() Process {
	p := Process{ID: os.Getpid(), Version: release.Version}
	p.Host, _ = os.Hostname()
	if len(os.Args) > 0 {
		p.Program = filepath.Base(os.Args[0])
	}
	return p
}

// Read returns the reports of the running workers and the last runs, the newest first. It returns
// none if the schema is too old for reports, or the role may not read them.
func Read(ctx context.Context, q *eventsdb.Queries) ([]Report, error) {
	allowed, err := q.MayReadReports(ctx)
	if err != nil {
		return nil, fmt.Errorf("check for the workers' reports: %w", err)
	}
	if !allowed {
		return nil, nil
	}
	rows, err := q.LiveReports(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the workers' reports: %w", err)
	}
	var reports []Report
	for _, row := range rows {
		report := Report{Session: row.SessionPid}
		if err := json.Unmarshal(row.Report, &report); err != nil {
			continue // The worker then appears as one without a report.
		}
		reports = append(reports, report)
	}
	return reports, nil
}
