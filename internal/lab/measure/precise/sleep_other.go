//go:build !linux

package precise

import (
	"errors"
	"time"
)

func sleep(time.Duration) error { return errors.ErrUnsupported }
