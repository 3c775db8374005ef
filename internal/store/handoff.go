package store

// Handoff identifies an in-process worker that receives jobs directly. Due jobs on its channels are inserted already
// claimed under its lease. The zero value disables handoff.
type Handoff struct {
	Claimant
	Channels []string
}
