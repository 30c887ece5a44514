package publish_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// executable is the default name of the publisher. It depends on how the tests were built.
var executable = strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe")
