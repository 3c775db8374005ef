package suppressioncsv

import (
	"cmp"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

type row struct {
	*layout
	cells []string
}

// values returns the non-empty cells of the given columns.
func (r row) values(columns ...column) []string {
	var found []string
	for _, c := range columns {
		for _, i := range r.positions[c] {
			if text := spreadsheet.Unescape(r.cells[i]); text != "" {
				found = append(found, text)
			}
		}
	}
	return found
}

func (r row) value(c column) string { return cmp.Or(r.values(c)...) }

// isOwnExport reports whether Export wrote the file.
func (r row) isOwnExport() bool { return r.has(colHash) }

// parseRow converts a row. The result has no Reason if the row suppresses nobody.
func (f *file) parseRow(cells []string) (notifyq.Suppression, error) {
	r, err := f.newRow(cells)
	if err != nil {
		return notifyq.Suppression{}, err
	}
	if r.listsContacts && r.value(colAddress) == "" { // a contact may have an address on another channel only
		return notifyq.Suppression{}, nil
	}

	reason, evidence, err := r.reason(&f.options)
	if err != nil {
		return notifyq.Suppression{}, err
	}

	f.noteStatus(&evidence, reason)
	if reason == "" {
		return notifyq.Suppression{}, nil
	}

	suppression, err := r.suppression(reason, &f.options)
	if err != nil {
		return notifyq.Suppression{}, err
	}
	if isExpired(&suppression) {
		return suppression, nil
	}

	// The type manual would also stop login codes, which a list of opt-outs must not do.
	if evidence.untyped && reason == notifyq.SuppressionManual {
		return notifyq.Suppression{}, invalid("type", "is required; set a type for the import, such as unsubscribe or bounce, or add a type column")
	}
	if f.needsTenant() && suppression.Tenant == "" && !suppression.AllTenants {
		return notifyq.Suppression{}, invalid("Tenant", action.TenantRule)
	}

	date := evidence.blockDate
	if reason == notifyq.SuppressionUnsubscribe {
		date = cmp.Or(date, evidence.changeDate)
	}
	createdAt, ok := parseTime(cmp.Or(date, r.value(colCreated)))
	if !ok {
		f.result.Undated++
	}
	suppression.CreatedAt = createdAt

	return suppression, nil
}

// newRow pads cells to the width of the header.
func (l *layout) newRow(cells []string) (row, error) {
	width := max(len(l.header), 1)
	if missing := width - len(cells); missing > 0 {
		cells = append(cells, make([]string, missing)...)
	}

	if !spreadsheet.Blank(cells[width:]) {
		if l.header == nil {
			return row{}, invalid("row", "has several cells, so the file needs a header row with a column named address, email or phone")
		}
		return row{}, invalid("row", "has more cells than the header; put quotes around cells that contain the delimiter")
	}

	return row{layout: l, cells: cells}, nil
}

// suppression returns the row's entry, without its creation time.
func (r row) suppression(reason notifyq.SuppressionReason, opts *Options) (notifyq.Suppression, error) {
	allTenants, ok := parseBool(r.value(colAllTenants))
	if !ok {
		return notifyq.Suppression{}, invalid("AllTenants", "must be true or false")
	}

	channel, addr, err := r.address(opts)
	if err != nil {
		return notifyq.Suppression{}, err
	}

	expiresAt, ok := parseTime(r.value(colExpires))
	if !ok {
		return notifyq.Suppression{}, invalid("ExpiresAt", "must be an unambiguous time, such as 2030-01-31T12:00:00Z")
	}

	tenant := r.value(colTenant)
	s := notifyq.Suppression{
		Channel:     channel,
		Address:     addr,
		AddressHash: r.value(colHash),
		Reason:      reason,
		Category:    cmp.Or(r.value(colCategory), opts.Category),
		Tenant:      tenant,
		AllTenants:  allTenants || (opts.AllTenants && tenant == ""),
		ExpiresAt:   expiresAt,
	}
	if err := r.setSource(&s); err != nil {
		return notifyq.Suppression{}, err
	}
	return s, nil
}

// setSource sets the provider, code and job. It keeps only the status code from other systems' files, because their free
// text may contain personal data.
func (r row) setSource(s *notifyq.Suppression) error {
	if !r.isOwnExport() {
		s.Code = r.smtpStatus()
		return nil
	}

	s.Provider = r.value(colProvider)
	s.Code = r.value(colCode)

	if text := r.value(colJobID); text != "" {
		id, err := uuid.Parse(text)
		if err != nil {
			return invalid("JobID", "must be a UUID")
		}
		s.JobID = id
	}
	return nil
}

// parseBool also accepts the translations that spreadsheets substitute for true and false.
func parseBool(text string) (value, ok bool) {
	switch strings.ToLower(text) {
	case "true", "t", "yes", "y", "1", "x", "wahr", "vrai", "verdadero", "ja", "oui", "sí", "sì", "si", "sim", "vero":
		return true, true
	case "false", "f", "no", "n", "0", "", "falsch", "faux", "falso", "nein", "non", "nee", "não":
		return false, true
	default:
		return false, false
	}
}
