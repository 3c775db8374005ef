package suppressioncsv

import (
	"bytes"
	"cmp"
	"io"
	"slices"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

// The header must be within both limits.
const (
	headBytes = 64 << 10
	headRows  = 50
)

type column int

const (
	colAddress column = iota
	colEmail
	colPhone
	colChannel
	colCategory
	colTenant
	colAllTenants
	colType
	colStatus
	colReason
	colDiagnostic
	colDetails
	colProvider
	colCode
	colJobID
	colCreated
	colExpires
	colHash
	columnCount
)

// columnNames lists each column's headers, in the form that fold returns.
var columnNames = [columnCount]string{
	colAddress: "address addresses recipient recipients recipientaddress to destination token devicetoken endpoint",
	colEmail: "email emails emailaddress emailaddresses recipientemail toemail mail emailadresse adresseemail courriel correo " +
		"correoelectrónico",
	colPhone:      "phone phonenumber phonenumbers mobile mobilenumber mobilephone msisdn optedoutnumber telephone telefon",
	colChannel:    "channel",
	colCategory:   "category",
	colTenant:     "tenant",
	colAllTenants: "alltenants",
	colType:       "type suppressiontype bouncetype event eventtype severity",
	colStatus:     "status",
	colReason:     "reason suppressionreason origin",
	colDiagnostic: "error errormessage diagnostic diagnosticcode smtpresponse smtpreply bouncemessage",
	colDetails:    "details response",
	colProvider:   "provider",
	colCode:       "code errorcode statuscode",
	colJobID:      "jobid",
	colCreated:    "createdat created date dateadded datecreated timestamp lastupdatetime bouncedat suppressedat optedouttimestamp",
	colExpires:    "expiresat expires",
	colHash:       "addresshash",
}

// fold reduces a name to its lowercase letters, without a note in parentheses.
func fold(text string) string {
	text, _, _ = strings.Cut(text, "(")
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, text)
}

// layout describes where a file's values are.
type layout struct {
	delimiter  byte
	header     []string // nil for a plain list
	headerLine int
	at         [columnCount][]int // the positions of each column
	known      int                // the number of recognized headers

	consent     []consentColumn
	audience    int  // the position of a header that only lists of contacts have, or -1
	unknownFlag int  // the position of an unknown column that may hold consent, or -1
	contacts    bool // a row is blocked only if its consent columns say so
	vendor      bool // a known vendor's contact export
	mailchimp   bool
}

// open detects the layout from the start of the file.
func open(r io.Reader, o Options) (*file, error) {
	text, err := spreadsheet.Decode(r)
	if err != nil {
		return nil, err
	}

	head, err := io.ReadAll(io.LimitReader(text, headBytes))
	if err != nil {
		return nil, err
	}
	if len(bytes.Trim(head, " \t\r\n"+spreadsheet.BOM)) == 0 {
		return nil, invalid("file", "must not be empty")
	}

	f := &file{layout: detect(head), options: o}
	f.rows = spreadsheet.NewReader(io.MultiReader(bytes.NewReader(head), text), f.delimiter)
	if err := f.findConsent(head); err != nil {
		return nil, err
	}

	f.applyDefaults()
	if err := f.chooseAddressColumn(f.options.Channel); err != nil {
		return nil, err
	}
	return f, nil
}

// applyDefaults supplies the options that the kind of file implies.
func (f *file) applyDefaults() {
	o := &f.options
	if o.Channel == "" && f.has(colEmail) && !f.has(colChannel) && f.onlyAboutEmail() {
		o.Channel = notifyq.ChannelEmail
	}

	wantsPhone := o.Channel == notifyq.ChannelSMS || !f.has(colEmail)
	if i := f.find("sms smsnumber smsphonenumber"); i >= 0 && f.vendor && wantsPhone {
		f.at[colPhone] = []int{i}
	}

	// A column named "channel" may be a contact's own field, so restrict its values.
	if f.contacts && !f.vendor && f.hasProfileColumn() && len(o.Channels) == 0 {
		o.Channels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush, o.Channel}
	}

	switch {
	case f.find("optedoutnumber") >= 0: // the opt-out list of AWS
		o.Reason = cmp.Or(o.Reason, notifyq.SuppressionStop)
	case slices.Equal(f.header, []string{"address", "code", "error", "created_at"}): // Mailgun's list of bounces
		o.Reason = cmp.Or(o.Reason, notifyq.SuppressionBounce)
	}
}

// detect chooses the delimiter and row that give the most recognized headers.
func detect(head []byte) layout {
	best := layout{delimiter: ','}
	best.at[colAddress] = []int{0}
	for _, delimiter := range []byte(",;\t|") {
		rows := spreadsheet.NewReader(bytes.NewReader(head), delimiter)
		for range headRows {
			cells, err := rows.Read()
			if err != nil {
				break // the import reports it if this delimiter is chosen
			}

			l := asHeader(cells)
			winsTie := l.known == best.known && len(l.header) > len(best.header)
			if l.known > best.known || winsTie {
				best = l
				best.delimiter = delimiter
				best.headerLine = rows.Line
			}
		}
	}

	return best
}

// asHeader returns the zero layout unless cells name an address column.
func asHeader(cells []string) layout {
	l := layout{header: cells}
	for i, cell := range cells {
		for c, names := range columnNames {
			if listed(names, fold(cell)) {
				l.at[c] = append(l.at[c], i)
				l.known++
			}
		}
	}

	if i := l.find("subscriber"); i >= 0 && !l.hasAddress() { // MailerLite's name, which elsewhere is not an address
		l.at[colAddress] = []int{i}
		l.known++
	}

	if !l.hasAddress() || slices.ContainsFunc(cells, looksLikeAddress) {
		return layout{}
	}
	return l
}

// listed reports whether name is in a space-separated list.
func listed(names, name string) bool {
	return strings.Contains(" "+names+" ", " "+name+" ")
}

func looksLikeAddress(cell string) bool {
	text := spreadsheet.Unescape(cell)
	return isMailbox(text) || strings.HasPrefix(address.Number(text), "+")
}

func (l *layout) has(c column) bool { return len(l.at[c]) > 0 }

func (l *layout) hasAddress() bool {
	return l.has(colAddress) || l.has(colEmail) || l.has(colPhone)
}

// chooseAddressColumn decides which column holds the addresses, and rejects repeated columns.
func (l *layout) chooseAddressColumn(channel notifyq.Channel) error {
	if channel == "" && l.has(colEmail) && l.has(colPhone) {
		return invalid("Channel", "is required, because the file has both an email and a phone column")
	}
	l.at[colAddress] = l.at[l.addressColumn(channel)]

	for _, c := range []column{colAddress, colChannel, colCategory, colTenant, colAllTenants, colExpires} {
		if len(l.at[c]) > 1 {
			name, _, _ := strings.Cut(columnNames[c], " ")
			return invalid("header", "must have only one "+name+" column")
		}
	}
	return nil
}

// addressColumn prefers the specific headers, because "address" next to them is a postal address.
func (l *layout) addressColumn(channel notifyq.Channel) column {
	switch {
	case l.has(colAddress) && channel == notifyq.ChannelPush:
		return colAddress
	case l.has(colEmail) && channel == notifyq.ChannelEmail:
		return colEmail
	case l.has(colPhone):
		return colPhone
	case l.has(colEmail):
		return colEmail
	default:
		return colAddress
	}
}
