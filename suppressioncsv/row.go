package suppressioncsv

import (
	"cmp"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

type row struct {
	*layout
	cells []string
}

// values returns the non-empty cells of the given columns.
func (r row) values(columns ...column) (found []string) {
	for _, c := range columns {
		for _, i := range r.at[c] {
			if text := spreadsheet.Unescape(r.cells[i]); text != "" {
				found = append(found, text)
			}
		}
	}
	return found
}

func (r row) value(c column) string { return cmp.Or(r.values(c)...) }

// exported reports whether Export wrote the file.
func (r row) exported() bool { return r.has(colHash) }

// parse converts a row. The result has no Reason if the row suppresses nobody.
func (f *file) parse(cells []string) (s notifyq.Suppression, err error) {
	width := max(len(f.header), 1)
	r := row{&f.layout, append(cells, make([]string, max(width-len(cells), 0))...)}
	o := &f.options

	if !spreadsheet.Blank(r.cells[width:]) {
		if f.header == nil {
			return s, invalid("row", "has several cells, so the file needs a header row with a column named address, email or phone")
		}
		return s, invalid("row", "has more cells than the header; put quotes around cells that contain the delimiter")
	}

	if r.contacts && r.value(colAddress) == "" { // a contact may have an address on another channel only
		return s, nil
	}

	reason, v, err := r.reason(o)
	f.noteStatus(&v, reason)

	if reason == "" {
		return s, err
	}

	s.Reason = reason
	s.Tenant = r.value(colTenant)
	s.Category = cmp.Or(r.value(colCategory), o.Category)
	s.AddressHash = r.value(colHash)

	s.AllTenants, err = parseBool("AllTenants", r.value(colAllTenants))
	if err != nil {
		return s, err
	}

	s.AllTenants = s.AllTenants || (o.AllTenants && s.Tenant == "")
	s.Channel, s.Address, err = r.address(o)
	if err != nil {
		return s, err
	}

	var ok bool
	s.ExpiresAt, ok = parseTime(r.value(colExpires))
	if !ok {
		return s, invalid("ExpiresAt", "must be an unambiguous time, such as 2030-01-31T12:00:00Z")
	}

	if v.untyped && reason == notifyq.SuppressionManual && !expired(&s) {
		f.untyped++
	}
	if reason == notifyq.SuppressionUnsubscribe {
		v.date = cmp.Or(v.date, v.changed)
	}

	s.CreatedAt, ok = parseTime(cmp.Or(v.date, r.value(colCreated)))
	if !ok {
		f.result.Undated++
	}

	return s, r.source(&s)
}

// source keeps only the status code from other systems' files, because their free text may contain personal data.
func (r row) source(s *notifyq.Suppression) (err error) {
	if !r.exported() {
		s.Code = r.smtpStatus()
		return nil
	}

	s.Provider = r.value(colProvider)
	s.Code = r.value(colCode)
	if id := r.value(colJobID); id != "" {
		s.JobID, err = uuid.Parse(id)
		if err != nil {
			return invalid("JobID", "must be a UUID")
		}
	}
	return nil
}

// parseBool also accepts the translations that spreadsheets substitute for true and false.
func parseBool(field, text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "t", "yes", "y", "1", "x", "wahr", "vrai", "verdadero", "ja", "oui", "sí", "sì", "si", "sim", "vero":
		return true, nil
	case "false", "f", "no", "n", "0", "", "falsch", "faux", "falso", "nein", "non", "nee", "não":
		return false, nil
	}
	return false, invalid(field, "must be true or false")
}
