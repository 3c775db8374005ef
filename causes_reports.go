package notifyq

// Causes that concern delivery reports. A delivery state follows the cause of the job's status.
const (
	CauseAwaitingReport CauseCode = "awaiting_report" // a retry waits for a report about an unknown outcome
	CauseDropped        CauseCode = "dropped"
	CauseDelivered      CauseCode = "delivered"
	CauseBounced        CauseCode = "bounced"
	CauseComplained     CauseCode = "complained"
)

func awaitingReportCause(job *Job) Cause {
	return Cause{
		Code: CauseAwaitingReport, Until: job.NextAttemptAt,
		Text: "An attempt may have sent the notification. To avoid a duplicate, the retry waits for a delivery report until " + clock(job.NextAttemptAt) + ".",
	}
}

func sentCause(job *Job) Cause {
	c := Cause{Code: CauseSent, Text: "The provider accepted the notification at " + clock(job.SentAt) + "."}
	if job.Reason == ReasonReported {
		c.Text = "An attempt had an unknown outcome, and a delivery report confirmed at " + clock(job.SentAt) + " that the notification was sent."
	}
	if job.DeliveryState == "" {
		c.Text += " This does not confirm that it reached the recipient."
		c.Do = "Search the provider's logs for the provider ID or the job ID."
	}
	return c
}

// deliveryCauses describes the job's delivery state, if it has one.
func deliveryCauses(job *Job) []Cause {
	at := " at " + clock(job.DeliveryStateAt) + "."
	c := Cause{Do: "See the job's delivery reports for details.", Command: "notifyq history " + job.ID.String()}
	switch job.DeliveryState {
	case DeliveryDropped:
		c.Code, c.Text = CauseDropped, "The provider discarded the notification"+at
	case DeliveryDelivered:
		c = Cause{Code: CauseDelivered, Text: "The notification was delivered" + at}
	case DeliveryBounced:
		c.Code, c.Text = CauseBounced, "The notification bounced"+at
	case DeliveryComplained:
		c.Code, c.Text = CauseComplained, "The recipient reported the notification as spam"+at
	default:
		return nil
	}
	return []Cause{c}
}
