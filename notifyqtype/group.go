package notifyqtype

import "time"

// GroupCancellation is the result of notifyq.Group.Cancel.
type GroupCancellation struct {
	Cancelled int // pending jobs that the call cancelled

	// InFlight counts the processing jobs and digests, which may still be sent. Only a digest that also has items from outside
	// the group can get a further attempt.
	InFlight int

	// More reports that the counts cover only a first batch of up to 1,000 jobs. Workers cancel the rest in the background.
	More bool

	// InboxItems counts the scheduled and paused inbox items that the call removed.
	InboxItems int

	Tenants int    // tenants that have jobs in the group; set only with notifyq.Group.InAllTenants
	Warning string // as in [GroupPause]
}

// GroupPause is the result of notifyq.Group.SetPaused.
type GroupPause struct {
	Paused  bool // true after a resumption if a pause in all tenants remains
	Tenants int  // tenants that have jobs in the group; set only with notifyq.Group.InAllTenants

	// Warning says that nothing matched, or that the call did less than you may expect. It suggests a name that differs
	// only in case. For an unscoped client, it also names up to three other tenants that have the group.
	Warning string
}

// GroupProgress counts a group's jobs by status. It excludes jobs that retention has deleted.
type GroupProgress struct {
	Total        int
	Pending      int
	Processing   int
	Sent         int
	Failed       int
	DeadLettered int
	Cancelled    int

	// Digested counts the items that are part of a digest. Cancelled includes them.
	Digested int

	// InboxItems counts the inbox items that wait for their time or for the end of a pause. Total excludes them.
	InboxItems int

	// WaitingRequests counts the requests of the SQL function notify_json that have no jobs yet. Total excludes them.
	// The count stops at 1,000. It is -1 if the database role cannot read the requests.
	WaitingRequests int

	PausedAt   time.Time // zero unless the group is paused
	Cancelling bool      // workers are still marking the jobs of a large group as cancelled

	// EstimatedEnd is based on the rate of the last five minutes, and is never before the last due time.
	//
	// It is zero if the group is finished, paused or being cancelled, or if all its jobs are due and none finished
	// recently. It is also zero, with a Warning, if jobs wait for a paused channel or tenant. It ignores fallbacks that
	// wait for their primaries. A job on a [CategoryLimit]'s waitlist counts as due at the limit's next opening.
	EstimatedEnd time.Time

	PausedInAllTenants bool   // resuming the group in one tenant does not end the pause
	Tenants            int    // tenants that have jobs in the group; set only with notifyq.Group.InAllTenants
	Warning            string // as in [GroupPause]; also set with ErrNotFound
}

// ListGroupsParams holds the filters and pagination options for notifyq.Client.ListGroups.
type ListGroupsParams struct {
	Tenant string // empty for every tenant that the client can see
	Prefix string // the start of the name, case-sensitive; up to 255 bytes
	Limit  int    // default 50, 1 to 1,000
	Cursor string // next from the previous page
}

// GroupSummary describes one tenant's group. Use notifyq.Group.Progress to count its jobs.
type GroupSummary struct {
	Name      string
	Tenant    string
	LastJobAt time.Time // when its newest job was created
	PausedAt  time.Time // zero unless it is paused, in its tenant or in all
}
