//go:build linux

package main

import (
	"encoding/json"
	"os"
	"sync"
)

// journal stores a process's log across restarts and counts its messages.
type journal struct {
	file *os.File

	mu   sync.Mutex
	said map[string]int
}

func newJournal(path string) (*journal, error) {
	file, err := os.Create(path)
	return &journal{file: file, said: map[string]int{}}, err
}

// Write expects one line per call, as slog's handlers write them.
func (j *journal) Write(line []byte) (int, error) {
	var l struct{ Msg string }
	_ = json.Unmarshal(line, &l)
	j.mu.Lock()
	j.said[l.Msg]++
	j.mu.Unlock()
	return j.file.Write(line)
}

// count returns how often a message was logged.
func (j *journal) count(msg string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.said[msg]
}
