// Package presence lets workers tell operators where they run, and why they cannot work. Each
// worker keeps one row of events.outbox_replica, which it writes only when something changes.
//
// A report only informs. Advisory locks alone decide who delivers.
package presence

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
)

// Report is what a worker says about itself. Other releases read the JSON, so only add to it.
type Report struct {
	Process
	// Session is the server's pid for the session with the worker's locks. It is 0 on a pooled
	// standby, and while the worker cannot connect.
	Session int32  `json:"-"`
	Group   string `json:"group"`
	Pooled  bool   `json:"pooled,omitzero"`
	Audit   bool   `json:"audit,omitzero"`
	// Subscribers has a line for each subscriber's name.
	Subscribers string `json:"subscribers"`
	// Subscriptions is a checksum of the subscribers and their types.
	Subscriptions uint32 `json:"subscriptions"`
	Fault         Fault  `json:"fault,omitzero"`
}

// Process says where a worker runs.
type Process struct {
	Host    string `json:"host"` // on Kubernetes, the pod
	ID      int    `json:"process_id"`
	Program string `json:"program"` // the name of the executable
	Version string `json:"version"` // of Outbox
}

// ReleaseVersion is set by the main function of a release build, which the go command knows no
// version of.
var ReleaseVersion string

const modulePath = "github.com/outbox/outbox"

// ThisProcess describes the running process. Facts that the system does not give stay empty.
func ThisProcess() Process {
	p := Process{ID: os.Getpid(), Version: ReleaseVersion}
	p.Host, _ = os.Hostname()
	if len(os.Args) > 0 {
		p.Program = filepath.Base(os.Args[0])
	}
	info, ok := debug.ReadBuildInfo()
	if ok && p.Version == "" {
		p.Version = versionIn(info)
	}
	return p
}

// versionIn returns the version of Outbox in a build: that of the program `outbox`, or that of the
// module which a service requires.
func versionIn(info *debug.BuildInfo) string {
	module := &debug.Module{}
	for _, dependency := range info.Deps {
		if dependency.Path == modulePath {
			module = cmp.Or(dependency.Replace, dependency)
		}
	}
	if strings.HasPrefix(info.Main.Path+"/", modulePath+"/") {
		module = &info.Main
	}
	return cmp.Or(strings.Trim(module.Version, "()"), "devel")
}

// Read returns the reports of the running workers, the newest first. It returns none if the schema
// is too old for reports, or the role may not read them.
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
			continue // Its worker shows as one that does not report.
		}
		reports = append(reports, report)
	}
	return reports, nil
}
