package webhook

import (
	"bytes"
	"encoding/binary"
	"strings"
)

const (
	// echoBytes is the shortest match that counts as an echo. Eight bytes are shorter than a phone number
	// or most addresses, and can be compared as one integer.
	echoBytes = 8
	// shortEchoBytes is the minimum for sources shorter than echoBytes.
	shortEchoBytes = 4

	echoMark = "[…]"
)

// withoutEchoes redacts the parts of text that also occur in sources, because receivers often quote the request in
// errors.
func withoutEchoes(text []byte, sources ...[]byte) string {
	echoed := findEchoes(text, sources)

	var kept strings.Builder
	for i, b := range text {
		switch {
		case !echoed[i]:
			kept.WriteByte(b)
		case i == 0 || !echoed[i-1]:
			kept.WriteString(echoMark)
		}
	}
	return kept.String()
}

// findEchoes reports for each byte of text whether it is part of an echo.
func findEchoes(text []byte, sources [][]byte) []bool {
	echoed := make([]bool, len(text))

	// The keys are all runs of echoBytes in text. A value becomes true if a source has the same run.
	windows := make(map[uint64]bool)
	for i := range len(text) - echoBytes + 1 {
		windows[binary.NativeEndian.Uint64(text[i:])] = false
	}

	for _, source := range sources {
		if len(source) < echoBytes {
			markShort(echoed, text, source)
			continue
		}

		for i := range len(source) - echoBytes + 1 {
			window := binary.NativeEndian.Uint64(source[i:])
			if _, common := windows[window]; common {
				windows[window] = true
			}
		}
	}

	for i := range len(text) - echoBytes + 1 {
		if windows[binary.NativeEndian.Uint64(text[i:])] {
			markAll(echoed[i : i+echoBytes])
		}
	}

	return echoed
}

// markShort marks every occurrence of a source that is shorter than echoBytes.
func markShort(echoed []bool, text, source []byte) {
	if len(source) < shortEchoBytes {
		return
	}

	offset := 0
	for {
		i := bytes.Index(text[offset:], source)
		if i < 0 {
			return
		}

		start := offset + i
		markAll(echoed[start : start+len(source)])
		offset = start + 1
	}
}

func markAll(echoed []bool) {
	for i := range echoed {
		echoed[i] = true
	}
}
