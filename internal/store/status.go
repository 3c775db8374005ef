package store

import "github.com/notifyq/notifyq/notifyqtype"

// Statuses maps stored status numbers to statuses.
var Statuses = [...]notifyqtype.Status{
	StatusPending:      notifyqtype.StatusPending,
	StatusProcessing:   notifyqtype.StatusProcessing,
	StatusSent:         notifyqtype.StatusSent,
	StatusFailed:       notifyqtype.StatusFailed,
	StatusDeadLettered: notifyqtype.StatusDeadLettered,
	StatusCancelled:    notifyqtype.StatusCancelled,
}

// StatusNumber returns the stored representation of s.
func StatusNumber(s notifyqtype.Status) (int16, bool) {
	for i, known := range Statuses {
		if s == known {
			return int16(i), true
		}
	}
	return 0, false
}

// StatusOf returns the status for a stored number, or "" if the number is unknown.
func StatusOf(n int16) notifyqtype.Status {
	if n < 0 || int(n) >= len(Statuses) {
		return ""
	}
	return Statuses[n]
}
