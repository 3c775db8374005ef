package provider

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/intake/address"
)

// simulatedReports maps the local part of a test address to the report that -dev records for it.
var simulatedReports = map[string]notifyq.Report{
	"delivered":  {Kind: notifyq.ReportDelivered},
	"bounce":     {Kind: notifyq.ReportBounced, Code: "5.1.1", Detail: "simulated bounce: the mailbox does not exist"},
	"softbounce": {Kind: notifyq.ReportSoftBounced, Code: "4.2.2", Detail: "simulated bounce: the mailbox is full"},
	"complaint":  {Kind: notifyq.ReportComplained},
}

// simulateReport records a delivery report if the delivery is for a test address, such as bounce+1@example.com.
func simulateReport(client *notifyq.Client, log *slog.Logger, delivery notifyq.Delivery) {
	name, _, _ := strings.Cut(address.Mailbox(delivery.Recipient), "@")
	name, _, _ = strings.Cut(name, "+")
	report, ok := simulatedReports[name]
	if !ok {
		return
	}

	report.Provider = settings.ProviderMock
	report.JobID = delivery.Key
	report.EventID = delivery.Key.String()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	if _, err := client.RecordReports(ctx, []notifyq.Report{report}); err != nil {
		log.Warn("demo.report_failed", "jobId", delivery.Key, "error", err)
	}
}
