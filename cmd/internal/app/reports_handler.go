package app

import (
	"net/http"

	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/reports"
)

// reportsHandler returns the handler for /reports/{provider}.
func (n *Node) reportsHandler() (http.Handler, error) {
	s := n.cfg.Settings
	cfg := s.Reports
	cfg.Client, cfg.URL, cfg.Transport = n.client, s.ReportsURL(), provider.Transport(s)
	cfg.Channels, cfg.Logger, cfg.OnSkip = s.Channels, n.log, n.metrics.CountSkippedReports
	cfg.ProviderChannels = s.VendorChannels()
	return reports.New(cfg)
}
