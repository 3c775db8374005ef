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
	cfg.Client = n.client
	cfg.URL = s.ReportsURL()
	cfg.Transport = provider.Transport(s)
	cfg.Channels = s.Channels
	cfg.Logger = n.log
	cfg.OnSkip = n.metrics.CountSkippedReports
	cfg.ProviderChannels = s.VendorChannels()
	return reports.New(cfg)
}
