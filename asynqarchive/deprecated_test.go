package asynqarchive_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hibiken/asynq"

	"github.com/outbox/outbox/asynqarchive"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDeprecatedRegister(t *testing.T) {
	t.Parallel()
	redis := redisServer(t)
	scheduler := asynq.NewScheduler(redis, &asynq.SchedulerOpts{LogLevel: asynq.FatalLevel})
	if _, err := asynqarchive.Register(scheduler, "at dawn"); err == nil || !strings.Contains(err.Error(), asynqarchive.Type) {
		t.Errorf("a wrong cron expression: %v", err)
	}
	for _, when := range []string{asynqarchive.Daily, "@every 1s"} {
		if id, err := asynqarchive.Register(scheduler, when, asynq.Queue("nightly")); id == "" || err != nil {
			t.Fatalf("%s: entry %q, %v", when, id, err)
		}
	}
	if err := scheduler.Start(); err != nil {
		t.Fatal(err)
	}
	defer scheduler.Shutdown()
	inspector := asynq.NewInspector(redis)
	defer inspector.Close()
	pgtest.Eventually(t, func() error {
		tasks, err := inspector.ListPendingTasks("nightly")
		if len(tasks) != 1 || tasks[0].Type != asynqarchive.Type {
			return fmt.Errorf("enqueued: %v, %v", tasks, err)
		}
		return nil
	})
}
