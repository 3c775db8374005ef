package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"
)

// screen is where everything is printed.
type screen struct {
	out, err io.Writer
	width    int // columns of the terminal; 0: it is none
	colours  bool
	json     bool
	now      func() time.Time
}

func newScreen(p *Program) *screen {
	s := &screen{
		out: p.Stdout, err: p.Stderr, width: p.Width, now: time.Now,
		colours: p.Width > 0 && p.env("NO_COLOR") == "" && p.env("TERM") != "dumb",
	}
	if p.at != nil {
		s.now = p.at
	}
	return s
}

// colour is one of the terminal's.
type colour int

const (
	red    colour = 31
	green  colour = 32
	yellow colour = 33
)

// paint is for text that is plain already.
func (s *screen) paint(c colour, text string) string {
	if !s.colours || c == 0 {
		return text
	}
	return fmt.Sprintf("\x1b[%dm%s\x1b[0m", c, text)
}

func colourOf(status string) colour {
	switch status {
	case "FAILED", "DEAD_LETTERED", "failed":
		return red
	case "PENDING", "PROCESSING", "running", "paused":
		return yellow
	case "SENT", "done":
		return green
	default:
		return 0
	}
}

// say prints a line.
func (s *screen) say(line string) { _, _ = fmt.Fprintln(s.out, plain(line)) }

// headline is a line whose first word has a colour.
func (s *screen) headline(c colour, first, rest string) {
	_, _ = fmt.Fprintln(s.out, s.paint(c, plain(first))+plain(rest))
}

// warn prints a line for people alone.
func (s *screen) warn(line string) { _, _ = fmt.Fprintln(s.err, plain(line)) }

// passing shows a line on a terminal until the next one takes its place.
func (s *screen) passing(line string) {
	if s.width > 0 && !s.json {
		_, _ = fmt.Fprint(s.out, "\r\x1b[K"+cut(plain(line), s.width-1))
	}
}

// object prints what the API gave, in a line.
func (s *screen) object(raw json.RawMessage) error {
	line, err := plainJSON(raw)
	if err == nil {
		_, err = fmt.Fprintln(s.out, line)
	}
	return err
}

// column is one of a table.
type column struct {
	name string
	// least is what it may be cut to; 0: it is never cut.
	least int
	// spare is left out where there is no room, the highest first; 0: it stays.
	spare int
}

// table prints rows under their names, without columns that are empty. On a terminal it fits, if it can.
func (s *screen) table(of []column, rows [][]string) {
	widths := make([]int, len(of))
	for i, c := range of {
		for _, row := range rows {
			row[i] = plain(row[i])
			widths[i] = max(widths[i], columns(row[i]))
		}
		if widths[i] > 0 {
			widths[i] = max(widths[i], columns(c.name))
		}
	}
	if s.width > 0 {
		fit(of, widths, s.width)
	}
	head := make([]string, len(of))
	for i, c := range of {
		head[i] = c.name
	}
	s.row(widths, head)
	for _, row := range rows {
		s.row(widths, row)
	}
}

func (s *screen) row(widths []int, cells []string) {
	var line strings.Builder
	gap := 0
	for i, cell := range cells {
		if widths[i] == 0 {
			continue
		}
		cell = cut(cell, widths[i])
		if cell != "" { // blanks at the end of a line are in the way of whoever copies it
			line.WriteString(strings.Repeat(" ", gap) + s.paint(colourOf(cell), cell))
			gap = 0
		}
		gap += widths[i] - columns(cell) + 2
	}
	_, _ = fmt.Fprintln(s.out, line.String())
}

// fit narrows columns until all are in the room. One that is left out gets 0.
func fit(of []column, widths []int, room int) {
	for {
		over := -2 - room
		for _, w := range widths {
			if w > 0 {
				over += w + 2
			}
		}
		if over <= 0 {
			return
		}
		if !narrow(of, widths, over) && !leaveOut(of, widths) {
			return
		}
	}
}

// narrow takes what is too much from the widest column that can be cut, or from several in turn, if that is enough.
func narrow(of []column, widths []int, over int) bool {
	slack := 0
	for i, c := range of {
		if c.least > 0 {
			slack += max(0, widths[i]-c.least)
		}
	}
	if slack < over {
		return false
	}
	for ; over > 0; over-- {
		widest := -1
		for i, c := range of {
			if c.least > 0 && widths[i] > c.least && (widest < 0 || widths[i] > widths[widest]) {
				widest = i
			}
		}
		widths[widest]--
	}
	return true
}

func leaveOut(of []column, widths []int) bool {
	least := -1
	for i, c := range of {
		if c.spare > 0 && widths[i] > 0 && (least < 0 || c.spare > of[least].spare) {
			least = i
		}
	}
	if least < 0 {
		return false
	}
	widths[least] = 0
	return true
}

// facts prints names and what they stand for, but for what is empty.
func (s *screen) facts(pairs ...string) {
	widest := 0
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			widest = max(widest, len(pairs[i]))
		}
	}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			s.say(fmt.Sprintf("  %-*s  %s", widest, pairs[i], pairs[i+1]))
		}
	}
}
