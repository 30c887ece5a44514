package screen

import (
	"context"
	"errors"
	"strings"
	"testing"
)

func TestRefresh(t *testing.T) {
	t.Parallel()
	place := Screen{Width: 4, Height: 2}
	frames := []string{"one\n\x1b[1mthree\x1b[0m\ntwo\n", "1\n", "last\n"}
	// The third line does not fit.
	draws := beginFrame + clearLine + "one\n" + clearLine + "\x1b[1mthr\x1b[0m…" + endFrame +
		beginFrame + clearLine + "1\n" + clearRest + endFrame

	t.Run("draws each frame over the one before, and leaves the last one", func(t *testing.T) {
		t.Parallel()
		ctx, stop := context.WithCancel(t.Context())
		var screen strings.Builder
		n := 0
		err := Refresh(ctx, &screen, 1, func() (string, Screen, error) {
			n++
			if n == len(frames) {
				stop() // a frame that comes after the end is not shown
			}
			return frames[n-1], place, nil
		})
		if want := enterAltScreen + draws + leaveAltScreen + "1\n"; err != nil || screen.String() != want {
			t.Errorf("%v: %q, want %q", err, screen.String(), want)
		}
	})
	t.Run("gives the terminal back after an error", func(t *testing.T) {
		t.Parallel()
		var screen strings.Builder
		n := 0
		gone := errors.New("gone")
		err := Refresh(t.Context(), &screen, 1, func() (string, Screen, error) {
			n++
			if n == len(frames) {
				return "", place, gone
			}
			return frames[n-1], place, nil
		})
		if want := enterAltScreen + draws + leaveAltScreen + "1\n"; !errors.Is(err, gone) || screen.String() != want {
			t.Errorf("%v: %q, want %q", err, screen.String(), want)
		}
	})
	t.Run("shows nothing if the first frame fails", func(t *testing.T) {
		t.Parallel()
		var screen strings.Builder
		gone := errors.New("gone")
		if err := Refresh(t.Context(), &screen, 1, func() (string, Screen, error) { return "", place, gone }); !errors.Is(err, gone) || screen.String() != "" {
			t.Errorf("%v: %q", err, screen.String())
		}
	})
}
