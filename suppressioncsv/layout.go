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
	delimiter    byte
	header       []string // nil for a plain list
	headerLine   int
	positions    [columnCount][]int // the positions of each column
	knownHeaders int                // the number of recognized headers

	consent        []consentColumn
	audienceColumn int  // the position of a header that only lists of contacts have, or -1
	unknownFlag    int  // the position of an unknown column that may hold consent, or -1
	listsContacts  bool // a row is blocked only if its consent columns say so
	isVendorExport bool // a known vendor's contact export
	isMailchimp    bool
}

// openFile detects the layout from the start of the file.
func openFile(r io.Reader, o Options) (*file, error) {
	text, err := spreadsheet.Decode(r)
	if err != nil {
		return nil, err
	}

	head, err := io.ReadAll(io.LimitReader(text, headBytes))
	if err != nil {
		return nil, err
	}
	if len(bytes.TrimSpace(head)) == 0 {
		return nil, invalid("file", "must not be empty")
	}

	f := &file{layout: detectLayout(head), options: o}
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
	if i := f.findHeader("sms smsnumber smsphonenumber"); i >= 0 && f.isVendorExport && wantsPhone {
		f.positions[colPhone] = []int{i}
	}

	// A column named "channel" may be a contact's own field, so restrict its values.
	if f.listsContacts && !f.isVendorExport && f.hasProfileColumn() && len(o.Channels) == 0 {
		o.Channels = []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS, notifyq.ChannelPush, o.Channel}
	}

	switch {
	case f.findHeader("optedoutnumber") >= 0: // the opt-out list of AWS
		o.Reason = cmp.Or(o.Reason, notifyq.SuppressionStop)
	case slices.Equal(f.header, []string{"address", "code", "error", "created_at"}): // Mailgun's list of bounces
		o.Reason = cmp.Or(o.Reason, notifyq.SuppressionBounce)
	}
}

// detectLayout chooses the delimiter and row that give the most recognized headers.
func detectLayout(head []byte) layout {
	best := layout{delimiter: ','}
	best.positions[colAddress] = []int{0}
	for _, delimiter := range []byte(",;\t|") {
		rows := spreadsheet.NewReader(bytes.NewReader(head), delimiter)
		for range headRows {
			cells, err := rows.Read()
			if err != nil {
				break // the import reports it if this delimiter is chosen
			}

			candidate := asHeader(cells)
			winsTie := candidate.knownHeaders == best.knownHeaders && len(candidate.header) > len(best.header)
			if candidate.knownHeaders > best.knownHeaders || winsTie {
				best = candidate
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
			if inWordList(names, fold(cell)) {
				l.positions[c] = append(l.positions[c], i)
				l.knownHeaders++
			}
		}
	}

	// MailerLite calls its address column "Subscriber". In files with another address column, it means something else.
	if i := l.findHeader("subscriber"); i >= 0 && !l.hasAddress() {
		l.positions[colAddress] = []int{i}
		l.knownHeaders++
	}

	if !l.hasAddress() || slices.ContainsFunc(cells, looksLikeAddress) {
		return layout{}
	}
	return l
}

// inWordList reports whether name is in a space-separated list.
func inWordList(names, name string) bool {
	return strings.Contains(" "+names+" ", " "+name+" ")
}

func looksLikeAddress(cell string) bool {
	text := spreadsheet.Unescape(cell)
	return isMailbox(text) || strings.HasPrefix(address.Number(text), "+")
}

func (l *layout) has(c column) bool { return len(l.positions[c]) > 0 }

func (l *layout) hasAddress() bool {
	return l.has(colAddress) || l.has(colEmail) || l.has(colPhone)
}

// chooseAddressColumn decides which column holds the addresses, and rejects repeated columns.
func (l *layout) chooseAddressColumn(channel notifyq.Channel) error {
	if channel == "" && l.has(colEmail) && l.has(colPhone) {
		return invalid("Channel", "is required, because the file has both an email and a phone column")
	}
	l.positions[colAddress] = l.positions[l.addressColumn(channel)]

	for _, c := range []column{colAddress, colChannel, colCategory, colTenant, colAllTenants, colExpires} {
		if len(l.positions[c]) > 1 {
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
