package peers

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// consumerVariable makes this program the consumer of the candidate with that name.
	consumerVariable = "OUTBOX_PEERS_CONSUMER"
	// addressVariable holds the address of its database.
	addressVariable = "OUTBOX_PEERS_ADDRESS"
	// profileVariable may name a file for its CPU profile.
	profileVariable = "OUTBOX_PEERS_PROFILE"
)

// consumeApart runs the consumer in a process of its own, until the test ends. The function that
// it returns asks how many events were handled.
func (d *bed) consumeApart(tb testing.TB, c candidate) (handled func() (int64, error)) {
	tb.Helper()
	executable, err := os.Executable()
	if err != nil {
		tb.Fatal(err)
	}
	cmd := exec.Command(executable)
	cmd.Env = append(os.Environ(), consumerVariable+"="+c.String(), addressVariable+"="+d.url)
	if profile := flag.Lookup("test.cpuprofile").Value.String(); profile != "" && c.peer == "outbox" {
		cmd.Env = append(cmd.Env, profileVariable+"="+profile+".worker.prof")
	}
	cmd.Stderr = os.Stderr
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := errors.Join(input.Close(), cmd.Wait()); err != nil {
			tb.Errorf("the consumer: %v", err)
		}
	})
	answers := bufio.NewReader(output)
	handled = func() (n int64, err error) {
		if _, err = fmt.Fprintln(input); err == nil {
			_, err = fmt.Fscanln(answers, &n)
		}
		return n, err
	}
	if _, err := handled(); err != nil {
		tb.Fatalf("the consumer has not started: %v", err)
	}
	return handled
}

// serveConsumer answers each line of its input with the number of handled events, until the input
// ends.
func serveConsumer(ctx context.Context, name string) error {
	all := everyCandidate()
	i := slices.IndexFunc(all, func(c candidate) bool { return c.String() == name })
	if i < 0 {
		return fmt.Errorf("%s: there is no candidate %q", consumerVariable, name)
	}
	s, err := all[i].open(ctx, os.Getenv(addressVariable))
	if err != nil {
		return err
	}
	defer s.close()
	if path := os.Getenv(profileVariable); path != "" {
		file, err := os.Create(path)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	var handled atomic.Int64
	stop, err := s.start(ctx, func(string) { handled.Add(1) })
	if err != nil {
		return err
	}
	for questions := bufio.NewScanner(os.Stdin); questions.Scan(); {
		fmt.Println(handled.Load())
	}
	return stop()
}

func TestConsumerApart(t *testing.T) {
	t.Parallel()
	c := candidates()[0]
	bed := newBed(t, c)
	handled := bed.consumeApart(t, c)
	if err := bed.commit(t.Context(), bed.connect(t), 1); err != nil {
		t.Fatal(err)
	}
	bed.waitNone(t, bed.anyPending(), time.Now().Add(patience))
	if n, err := handled(); n != 1 || err != nil {
		t.Errorf("%d events were handled: %v", n, err)
	}
}
