package registration

// Every relay registers DetailsKey, and a relay with a single endpoint also EndpointKey. That is all that tells a relay of
// release 0.6.0 from a worker without one.
var (
	DetailsKey  = Key{Name: "WEBHOOK_EVENT_DETAILS", Field: "EventDetails"}
	EndpointKey = Key{Name: "WEBHOOK_URL", Field: "Publisher"}
)

// Relay describes the relay of a process.
type Relay struct {
	Topics    string `json:"topics,omitempty"`
	Publisher string `json:"publisher"` // its Go type
}

// Outbox returns the setting which shows that a process knows topics, headers and order. relay is nil if it runs none.
func Outbox(relay *Relay) Setting {
	return Setting{Key: Key{Name: "outbox", Rule: Describes}, Relay: relay}
}

// Broker returns the slot of a publisher. Each address names one server and the place on it that receives events, without
// credentials. Publishers that have one address in common count as the same.
func Broker(name string, addresses ...string) Slot {
	setting := Unordered(Key{Name: name, Rule: Destination}, addresses...)
	return NewSlot(func() Setting { return setting })
}
