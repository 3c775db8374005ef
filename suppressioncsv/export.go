package suppressioncsv

import (
	"context"
	"encoding/csv"
	"io"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

const exportPage = 1000

var exportHeader = []string{
	"address", "channel", "reason", "category", "tenant", "all_tenants", "created_at", "expires_at", "provider", "code", "job_id",
	"address_hash",
}

// Export writes the matching entries to w, newest first, in UTF-8 with a byte order mark. It reads them in pages, so it may
// miss entries that change meanwhile. If the filter is invalid or the first page cannot be read, it writes nothing.
//
// A cell that a spreadsheet would run as a formula or convert to a number starts with an apostrophe, which [Import] removes.
// The same applies after a semicolon within a cell.
func Export(ctx context.Context, client *notifyq.Client, w io.Writer, f notifyq.SuppressionFilter) error {
	out := csv.NewWriter(w)
	out.UseCRLF = true

	var cursor string
	for {
		page, next, err := client.Suppressions().List(ctx, f, exportPage, cursor)
		if err != nil {
			return err
		}

		if cursor == "" {
			header := spreadsheet.BOM + strings.Join(exportHeader, ",") + "\r\n"
			if _, err := io.WriteString(w, header); err != nil {
				return err
			}
		}

		rows := make([][]string, len(page))
		for i := range page {
			rows[i] = exportRow(&page[i])
		}

		if err := out.WriteAll(rows); err != nil {
			return err
		}
		if next == "" {
			return nil
		}

		cursor = next
	}
}

func exportRow(s *notifyq.Suppression) []string {
	var allTenants, jobID string
	if s.AllTenants {
		allTenants = "yes" // spreadsheets translate "true"
	}
	if s.JobID != uuid.Nil {
		jobID = s.JobID.String()
	}

	return []string{
		spreadsheet.Escape(s.Address),
		spreadsheet.Escape(string(s.Channel)),
		string(s.Reason),
		spreadsheet.Escape(s.Category),
		spreadsheet.Escape(s.Tenant),
		allTenants,
		formatTime(s.CreatedAt),
		formatTime(s.ExpiresAt),
		spreadsheet.Escape(s.Provider),
		spreadsheet.Escape(s.Code),
		jobID,
		s.AddressHash,
	}
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.Format(time.RFC3339Nano)
}
