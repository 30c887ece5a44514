// Package screen lays out text for people: tables that fit a terminal, states in colour, and pages
// that refresh in place. It knows nothing of events.
package screen

import (
	"os"

	"golang.org/x/term"
)

// Screen says what the place can do where text goes. The zero value is a pipe or a file: nothing
// is cut there, and nothing has a colour.
type Screen struct {
	Width, Height int  // in characters; 0: no limit
	Colour        bool // it shows colours, and the user wants them
}

// Of returns what a stream can do. environment has the variables of the process: NO_COLOR keeps
// colours away (https://no-color.org), and so does TERM=dumb.
func Of(stream any, environment map[string]string) Screen {
	if !IsTerminal(stream) {
		return Screen{}
	}
	width, height, err := term.GetSize(int(stream.(*os.File).Fd()))
	if err != nil || width <= 0 || height <= 0 { // a serial line does not know its size
		width = 80
		height = 24
	}
	return Screen{Width: width, Height: height, Colour: environment["NO_COLOR"] == "" && environment["TERM"] != "dumb"}
}

// IsTerminal tells whether a stream is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// Tone is how a text looks. A colour only repeats what a word says.
type Tone string

const (
	Plain  Tone = ""
	Bold   Tone = "1"
	Faint  Tone = "2"
	Bad    Tone = "31" // failed for good, or fails now: red
	Well   Tone = "32" // green
	Waits  Tone = "33" // yellow
	normal      = "\x1b[0m"
)

// Paint returns text in a tone, if the screen has colours.
func (s Screen) Paint(tone Tone, text string) string {
	if !s.Colour || tone == Plain || text == "" {
		return text
	}
	return "\x1b[" + string(tone) + "m" + text + normal
}
