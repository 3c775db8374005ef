package group

import "github.com/notifyq/notifyq/internal/store"

// PauseWarning says which other pauses hold a group's jobs, or is empty.
func PauseWarning(pauses store.GroupPauses) string {
	switch {
	case pauses.Copy:
		return "Jobs are waiting because they came with a copy of the database. " +
			"After a restore or a move, an operator runs notifyq copy release. In staging, they run notifyq copy cancel."
	case pauses.Channel && pauses.Tenant:
		return "Jobs are waiting because their channel or their tenant is paused."
	case pauses.Channel:
		return "Jobs are waiting because their channel is paused."
	case pauses.Tenant:
		return "Jobs are waiting because their tenant is paused."
	}
	return ""
}
