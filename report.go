package notifyq

import (
	"time"

	"github.com/google/uuid"
)

// ReportKind is the event that a delivery report describes.
type ReportKind string

// Kinds of delivery reports.
const (
	ReportAccepted     ReportKind = "accepted"     // the vendor has queued the message
	ReportDropped      ReportKind = "dropped"      // the vendor discarded the message without trying to deliver it
	ReportSent         ReportKind = "sent"         // the vendor passed the message to a carrier
	ReportDelayed      ReportKind = "delayed"      // the destination deferred the message, and the vendor is retrying
	ReportDelivered    ReportKind = "delivered"    // the destination accepted the message
	ReportSoftBounced  ReportKind = "soft_bounced" // delivery failed, but the address may be valid
	ReportBounced      ReportKind = "bounced"      // the address is invalid, and is suppressed
	ReportComplained   ReportKind = "complained"   // the recipient reported spam, and is suppressed
	ReportUnsubscribed ReportKind = "unsubscribed" // the recipient opted out at the vendor, and is suppressed
	ReportStopped      ReportKind = "stopped"      // the recipient replied STOP, and is suppressed in every category
	ReportRestarted    ReportKind = "restarted"    // the recipient replied START, which reverses ReportStopped
)

// MaxReports is the largest number of reports in one call to [Client.RecordReports].
const MaxReports = 10_000

// Report is a delivery report about one address of a message. It needs a JobID, a ProviderID or an Address.
type Report struct {
	// Provider names the source, such as "ses". It is required, must match [A-Za-z][A-Za-z0-9_.-]{0,63}.
	Provider string
	// EventID is the source's ID for the event, at most 512 bytes. It, or else At, identifies a repeated opt-out or
	// a repeated report without a job. Other reports are duplicates if they have the same job, Kind and Address.
	EventID string
	Kind    ReportKind
	// JobID is the Delivery.Key that the vendor returned. Without it, the job is found by ProviderID, which is compared
	// with Receipt.ProviderID, among the latest 100 jobs to Address and the latest 50,000 finished jobs.
	JobID      uuid.UUID
	ProviderID string
	// Address is the recipient, cc or bcc that the report is about, at most 4,096 bytes. The default is the job's recipient.
	Address string
	// Channel is the channel on which Address is suppressed if no job is found. Without it, such a report suppresses
	// nothing.
	Channel Channel
	// At is when the event occurred. The default, and the maximum, is the time of recording.
	At time.Time
	// Code is the vendor's status code, such as "5.1.1". It is truncated to 64 bytes and must contain no personal data.
	Code string
	// Detail is the vendor's diagnostic text. It is truncated to 1,024 bytes, and not stored for a sensitive job.
	Detail string
	// SuppressFor is how long a ReportBounced suppresses the address. The default is 90 days and the maximum [Horizon].
	// A ReportDropped suppresses the address only if this is set, which means that the vendor found the address invalid.
	SuppressFor time.Duration
	// Unauthenticated marks a report that anyone could have forged, such as a bounce mail. It is ignored unless JobID and
	// Address name a job and one of its addresses, and it never changes the job's status.
	Unauthenticated bool
}

// RecordedReports is the result of [Client.RecordReports]. The first three counts add up to the number of reports.
type RecordedReports struct {
	Stored     int
	Duplicates int
	// Ignored counts unauthenticated reports that did not match a job, and reports about another tenant's job.
	Ignored int
	// Settled counts the jobs that became SENT.
	Settled int
}
