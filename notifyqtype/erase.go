package notifyqtype

import "time"

// EraseParams selects the recipient or the user for notifyq.Client.Erase.
type EraseParams struct {
	// Recipient matches the same spellings as ListParams.Search, but never an idempotency key or job ID. A national
	// phone number is rejected if it matches numbers in several countries.
	Recipient string

	// User selects the jobs of a Notification.User instead, whatever their recipients. Those recipients keep their
	// other jobs and their suppressions. They leave the cc and bcc of unsent mail, unless another user has them too. A user that
	// package users stores is kept, with a warning; call that package's Erase instead.
	User string

	// Tenant limits the erasure to one tenant. By default, a Recipient is erased in all tenants visible to the client, and a
	// User in the client's tenant or the default tenant. Suppressions for all tenants are still reduced to hashes, unless the
	// client is from ForTenant.
	Tenant string

	// DryRun counts the matching jobs without changing them.
	DryRun bool

	Operation Operation
}

// Erased is the result of notifyq.Client.Erase.
type Erased struct {
	Cancelled int // pending jobs that were cancelled
	Erased    int // jobs whose personal data was removed, including the cancelled jobs

	// InFlight is the number of jobs that keep their data because a worker was processing them. They get no further
	// attempt. It also counts other people's mail whose current attempt may still have an erased address as cc or bcc. If it is not
	// zero, repeat the call after the lease duration.
	InFlight int

	// Warning says what to do if the erasure cancelled an essential job, or if an email address or phone number remains in other
	// people's jobs, for example in a sent mail. It is also set if there were too many jobs to search them all.
	Warning string
}

// Purge is the progress of notifyq.Client.PurgeTenant.
type Purge struct {
	Tenant     string
	Jobs       int // deleted so far
	StartedAt  time.Time
	FinishedAt time.Time // zero while the purge is running
}
