package api

// DeliverabilityCounts counts sent jobs by their delivery state.
type DeliverabilityCounts struct {
	_             struct{} `additionalProperties:"true"`
	Tenant        string   `json:"tenant" doc:"Empty for the default tenant"`
	Channel       string   `json:"channel" example:"EMAIL"`
	Group         Text     `json:"group" doc:"Set with by=group, except for the jobs without a group"`
	Category      Text     `json:"category" doc:"Set with by=category, except for the jobs without a category"`
	Sent          int      `json:"sent" minimum:"1" doc:"Jobs that are SENT, or that were reported as delivered, bounced or complained"`
	Delivered     int      `json:"delivered" minimum:"0"`
	Bounced       int      `json:"bounced" minimum:"0" doc:"Hard and soft bounces"`
	HardBounced   int      `json:"hardBounced" minimum:"0" doc:"The part of bounced whose address is invalid"`
	Complained    int      `json:"complained" minimum:"0"`
	Dropped       int      `json:"dropped" minimum:"0"`
	BounceRate    float64  `json:"bounceRate" minimum:"0" maximum:"1" doc:"hardBounced divided by sent"`
	ComplaintRate float64  `json:"complaintRate" minimum:"0" maximum:"1" doc:"complained divided by sent"`
}

// Add adds other's counts, and updates the rates.
func (c *DeliverabilityCounts) Add(other *DeliverabilityCounts) {
	c.Sent += other.Sent
	c.Delivered += other.Delivered
	c.Dropped += other.Dropped
	c.Bounced += other.Bounced
	c.HardBounced += other.HardBounced
	c.Complained += other.Complained
	sent := float64(max(c.Sent, 1))
	c.BounceRate = float64(c.HardBounced) / sent
	c.ComplaintRate = float64(c.Complained) / sent
}

// Deliverability holds the counts of one range of jobs.
type Deliverability struct {
	_          struct{}               `additionalProperties:"true"`
	Items      []DeliverabilityCounts `json:"items" nullable:"false"`
	NextCursor Text                   `json:"nextCursor" doc:"Null if every matching job has been counted"`
	ScannedTo  Time                   `json:"scannedTo" nullable:"true" doc:"The creation time that the count has reached. Null on the last page, and for a group in all tenants"`
}
