package app

import (
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// strayLogInterval limits how often each kind of stray output is logged, because a faulty peer causes it on every request.
const strayLogInterval = time.Minute

// strayLog counts the standard logger's lines and discards their text. net/http logs unsolicited data on idle
// connections there, which includes the recipient and payload if a provider echoes its request.
type strayLog struct {
	logger *slog.Logger

	mu    sync.Mutex
	kinds map[string]*strayKind
}

type strayKind struct {
	lines    int
	loggedAt time.Time
}

func newStrayLog(logger *slog.Logger) *strayLog {
	return &strayLog{logger: logger, kinds: map[string]*strayKind{}}
}

// redirectStandardLog redirects the process-wide standard logger.
func redirectStandardLog(logger *slog.Logger) { log.SetOutput(newStrayLog(logger)) }

func (s *strayLog) Write(b []byte) (int, error) {
	name := "other"
	if strings.Contains(string(b), "Unsolicited response received on idle HTTP channel") {
		name = "unsolicited_response"
	}

	if lines, shouldLog := s.count(name); shouldLog {
		s.logger.Warn("process.stray_output", "kind", name, "lines", lines)
	}

	return len(b), nil
}

// count returns the number of lines of a kind, and whether to log it now.
func (s *strayLog) count(name string) (lines int, shouldLog bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	kind := s.kinds[name]
	if kind == nil {
		kind = &strayKind{}
		s.kinds[name] = kind
	}

	kind.lines++
	if !kind.loggedAt.IsZero() && time.Since(kind.loggedAt) < strayLogInterval {
		return kind.lines, false
	}

	kind.loggedAt = time.Now()
	return kind.lines, true
}
