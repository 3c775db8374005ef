package group

import "github.com/notifyq/notifyq/internal/store"

// PauseWarning says which other pauses hold a group's jobs, or is empty.
func PauseWarning(pauses store.GroupPauses) string {
	switch {
	case pauses.Channel && pauses.Tenant:
		return "Jobs are waiting because their channel or their tenant is paused."
	case pauses.Channel:
		return "Jobs are waiting because their channel is paused."
	case pauses.Tenant:
		return "Jobs are waiting because their tenant is paused."
	}
	return ""
}
