package api

// ReplayCounts counts one kind of change in a replay.
type ReplayCounts struct {
	Applied   int `json:"applied"`
	Unchanged int `json:"unchanged" doc:"It was already so, or a later change outranks it"`
	Unmatched int `json:"unmatched" doc:"The database does not have the job, user or tenant"`
	Failed    int `json:"failed" doc:"It could not be applied, and the warning says why"`
}

// ReplayedHistory is the result of a replay after a restore.
type ReplayedHistory struct {
	Sent         ReplayCounts `json:"sent"`
	Cancelled    ReplayCounts `json:"cancelled"`
	DeadLettered ReplayCounts `json:"deadLettered" doc:"Jobs that may have been sent, and must not be retried"`
	Suppressions ReplayCounts `json:"suppressions"`
	Preferences  ReplayCounts `json:"preferences"`
	Erasures     ReplayCounts `json:"erasures"`
	Purges       ReplayCounts `json:"purges"`
	Withdrawals  ReplayCounts `json:"withdrawals" doc:"Retractions, and removals of scheduled inbox items"`
	Contacts     ReplayCounts `json:"contacts" doc:"Removals of stored users' devices and addresses"`
	Ignored      int          `json:"ignored" doc:"Records with nothing to apply"`
	Unmatched    []string     `json:"unmatched" doc:"The IDs of up to 1,000 unmatched jobs or events of each kind"`
	Failed       []string     `json:"failed" doc:"The IDs of up to 1,000 failed events of each kind"`
}
