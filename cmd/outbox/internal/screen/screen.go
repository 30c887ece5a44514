// Package screen formats text for terminals: tables that fit the width, colours, times, and pages
// that refresh in place. It knows nothing about events.
package screen

import (
	"os"

	"golang.org/x/term"
)

// Screen describes the capabilities of an output stream. The zero value is a pipe or a file, which
// gets neither truncation nor colour.
type Screen struct {
	// Width and Height are the size of the terminal in cells. Both are 0 for a pipe or a file.
	Width, Height int
	Colour        bool // whether colours are supported and wanted
	Wide          bool // whether --output wide asks for long lists in full
}

// Of returns the capabilities of stream. NO_COLOR (https://no-color.org) or TERM=dumb in
// environment disables colours.
func Of(stream any, environment map[string]string) Screen {
	if !IsTerminal(stream) {
		return Screen{}
	}
	width, height, err := term.GetSize(int(stream.(*os.File).Fd()))
	if err != nil || width <= 0 || height <= 0 { // A serial line does not report its size.
		width = 80
		height = 24
	}
	return Screen{
		Width:  width,
		Height: height,
		Colour: environment["NO_COLOR"] == "" && environment["TERM"] != "dumb",
	}
}

// ClearLine erases the line of a terminal, so that the next progress report can replace it.
const ClearLine = "\r" + clearLine

// IsTerminal reports whether stream is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// Tone is a text style, as an ANSI SGR code. Colour only emphasises: the words must be clear
// without it.
type Tone string

const (
	Plain     Tone = ""
	Bold      Tone = "1"
	Faint     Tone = "2"
	Bad       Tone = "31" // red
	Good      Tone = "32" // green
	Warning   Tone = "33" // yellow
	resetTone      = "\x1b[0m"
)

// Paint returns text in a tone, if the screen has colours.
func (s Screen) Paint(tone Tone, text string) string {
	if !s.Colour || tone == Plain || text == "" {
		return text
	}
	return "\x1b[" + string(tone) + "m" + text + resetTone
}
