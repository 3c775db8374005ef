package webhookhttp

import (
	"bytes"
	"strings"
)

const echoMark = "[…]"

// echoes marks the bytes of a text that repeat something private.
type echoes struct {
	text   []byte
	marked []bool
}

func newEchoes(text []byte) *echoes { return &echoes{text: text, marked: make([]bool, len(text))} }

// markRuns marks every run of size bytes that also occurs in a source. Its time is linear in the lengths.
func (e *echoes) markRuns(size int, sources [][]byte) {
	// The keys are all runs in the text. A value becomes true if a source has the same run.
	text := string(e.text)
	runs := make(map[string]bool)
	for i := range len(text) - size + 1 {
		runs[text[i:i+size]] = false
	}

	for _, source := range sources {
		for i := range len(source) - size + 1 {
			run := source[i : i+size]
			if echoed, common := runs[string(run)]; common && !echoed {
				runs[string(run)] = true
			}
		}
	}

	for i := range len(text) - size + 1 {
		if runs[text[i:i+size]] {
			e.mark(i, i+size)
		}
	}
}

// markWhole marks every occurrence of source. With asWord, it skips those that are part of a longer word.
func (e *echoes) markWhole(source []byte, asWord bool) {
	for offset := 0; ; {
		i := bytes.Index(e.text[offset:], source)
		if i < 0 {
			return
		}

		start := offset + i
		end := start + len(source)
		if !asWord || (!e.splitsWord(start) && !e.splitsWord(end)) {
			e.mark(start, end)
		}
		offset = start + 1
	}
}

// markStartAtEnd marks the end of the text if source begins with it.
func (e *echoes) markStartAtEnd(source []byte) {
	for n := len(source); n >= minCredentialBytes; n-- {
		if bytes.HasSuffix(e.text, source[:n]) {
			e.mark(len(e.text)-n, len(e.text))
			return
		}
	}
}

// splitsWord reports whether there is a letter or digit on both sides of an offset.
func (e *echoes) splitsWord(at int) bool {
	return at > 0 && at < len(e.text) && isAlphanumeric(e.text[at-1]) && isAlphanumeric(e.text[at])
}

func isAlphanumeric(b byte) bool {
	return ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z') || ('0' <= b && b <= '9')
}

func (e *echoes) mark(start, end int) {
	for i := start; i < end; i++ {
		e.marked[i] = true
	}
}

// redacted returns the text with echoMark in place of each marked part.
func (e *echoes) redacted() string {
	var kept strings.Builder
	for i, b := range e.text {
		switch {
		case !e.marked[i]:
			kept.WriteByte(b)
		case i == 0 || !e.marked[i-1]:
			kept.WriteString(echoMark)
		}
	}
	return kept.String()
}
