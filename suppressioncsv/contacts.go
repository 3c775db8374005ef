package suppressioncsv

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spreadsheet"
)

// Headers that identify a kind of file, in the form that fold returns.
const (
	mailchimpHeaders = "unsubtime cleantime memberrating leid euid"
	// vendorHeaders come from Shopify, Klaviyo, Brevo, HubSpot, Constant Contact and Wix.
	vendorHeaders = "acceptsmarketing acceptsemailmarketing acceptssmsmarketing emailmarketingconsent smsmarketingconsent " +
		"emailsuppressions emailsuppressionreason emailblacklisted smsblacklisted emailblocklisted smsblocklisted " +
		"unsubscribedfromallemail emailhardbouncereason portalunsubscribe portalbounce emailpermissionstatus emailsubscriberstatus"
	// audienceHeaders describe contacts, and have no use in a list of blocks.
	audienceHeaders = "opens clicks lastopen totalspent totalorders lifecyclestage klaviyoid subscribedat subscribeddate datesubscribed " +
		"signupdate doubleoptin emaillists useragent"
	nameHeaders = "firstname lastname"
)

// findHeader returns the position of the first of the headers, or -1.
func (l *layout) findHeader(names string) int {
	return slices.IndexFunc(l.header, func(header string) bool { return inWordList(names, fold(header)) })
}

// findConsent finds the consent columns, and decides whether the file lists contacts.
func (l *layout) findConsent(head []byte) error {
	l.isMailchimp = l.findHeader(mailchimpHeaders) >= 0 || slices.Contains(l.header, "OPTIN_TIME")
	l.isVendorExport = l.isMailchimp || l.findHeader(vendorHeaders) >= 0
	l.audienceColumn = l.findHeader(audienceHeaders)
	l.unknownFlag = -1

	if l.isVendorExport {
		l.ignoreAudienceFields()
	} else if l.has(colHash) {
		return nil // Export wrote the file
	}

	for i, s := range l.sampleColumns(head) {
		l.classifyColumn(i, s)
	}

	if l.isVendorExport {
		l.listsContacts = true
		return nil
	}

	hasConsent := slices.ContainsFunc(l.consent, func(col consentColumn) bool { return !col.unsure && !col.holdsReasons })
	if !hasConsent || !l.hasProfileColumn() {
		return nil
	}
	l.listsContacts = true

	ambiguous := slices.Concat(l.positions[colCategory], l.positions[colExpires])
	if ambiguous != nil && !l.hasOurScope() {
		return l.columnError(ambiguous[0], "could be a contact's own field; remove it, or remove the columns that describe contacts, such as names")
	}
	return nil
}

// classifyColumn adds a column to l.consent if its header or its values are about consent.
func (l *layout) classifyColumn(index int, values columnSample) {
	col, isConsent := asConsent(index, l.header[index])

	holdsStates := col.name == "status" || (values.hasSubscribers() && slices.Contains(l.positions[colType], index))
	holdsConsentDates := isConsent && col.holdsDates
	if l.isReserved(index) && !holdsStates && !holdsConsentDates {
		return
	}

	if !isConsent {
		isTopicFlag := col.namesTopic && (values.yes || values.no) && !values.other
		if !values.hasSubscribers() && !isTopicFlag {
			l.noteUnknown(col, values)
			return
		}
		col = consentColumn{index: index, name: col.name, channel: col.channel, unsure: true}
	}

	isOptInDate := col.hasOnlyDates() && !strings.Contains(col.name, "marketingconsent") && !strings.Contains(col.name, "status")
	if isOptInDate {
		l.audienceColumn = index
		return
	}
	if l.isVendorExport && !l.adoptColumn(&col) {
		return
	}

	l.consent = append(l.consent, col)
	if values.hasSubscribers() {
		l.listsContacts = true
	}
}

// hasProfileColumn reports whether a column describes contacts, such as their names or orders.
func (l *layout) hasProfileColumn() bool {
	return l.audienceColumn >= 0 || l.findHeader(nameHeaders) >= 0
}

// isReserved reports whether the header at index is one of columnNames, and is read as such.
func (l *layout) isReserved(index int) bool {
	return slices.ContainsFunc(l.positions[:], func(positions []int) bool { return slices.Contains(positions, index) })
}

// ignoreAudienceFields keeps only the address and our scope, because the account's owner chose the names of the other fields.
func (l *layout) ignoreAudienceFields() {
	for c, positions := range l.positions {
		isAddress := column(c) <= colPhone
		switch {
		case isAddress && positions != nil:
			l.positions[c] = positions[:1]
		case l.hasOurScope():
			l.positions[c] = slices.DeleteFunc(positions, func(i int) bool {
				return !inWordList("tenant all_tenants category", l.header[i])
			})
		default:
			l.positions[c] = nil
		}
	}

	if i := l.findHeader("emailaddress"); i >= 0 {
		l.positions[colEmail] = []int{i}
	} else if i := l.findHeader("email"); i >= 0 {
		l.positions[colEmail] = []int{i}
	}
}

// adoptColumn lets a vendor's own columns outrank audience fields. It returns false for a column to ignore.
func (l *layout) adoptColumn(col *consentColumn) bool {
	isVendorColumn := inWordList(mailchimpHeaders+" "+vendorHeaders, col.name) && (!l.isMailchimp || col.name != "acceptsmarketing")
	trusted := isVendorColumn || col.channel == notifyq.ChannelSMS || col.reason == notifyq.SuppressionUnsubscribe
	if !trusted {
		isClearStatus := col.meaning == meansStatus && !col.unsure
		if l.isMailchimp && !isClearStatus {
			return false
		}

		clearlyBlocks := col.meaning == meansBlocked && col.name != "inactive"
		if l.isMailchimp || (col.channel == "" && !clearlyBlocks) {
			col.unsure = true
		}
	}

	col.channel = cmp.Or(col.channel, notifyq.ChannelEmail)
	return true
}

// columnSample describes a column's values at the start of the file.
type columnSample struct {
	subscribed  bool // a word that only a list of contacts has
	active      bool // a word that may describe something else, such as "active"
	blocked     bool // an opt-out or a bounce
	yes         bool
	no          bool
	other       bool // neither yes nor no
	holdsStatus bool // by its header
}

// hasSubscribers reports whether the column calls someone subscribed, whatever its header.
func (s *columnSample) hasSubscribers() bool { return s.subscribed || (s.active && s.blocked) }

func (s *columnSample) add(cell string) {
	word := fold(cell)
	if inWordList("subscribed neversubscribed notsubscribed nonsubscribed optedin", word) {
		s.subscribed = true
	}
	if inWordList(activeNames, word) || inWordList(subscribedNames, word) {
		s.active = true
	}

	reason := reasonNamed(word)
	blockedStatus := s.holdsStatus && (reason != "" || word == "inactive" || inWordList(optOutNames, word))
	if blockedStatus || reason == notifyq.SuppressionUnsubscribe || reason == notifyq.SuppressionBounce {
		s.blocked = true
	}

	yes, isBool := parseBool(cell)
	isFlag := isBool && word != "" // 0 and 1 may be numbers
	switch {
	case isFlag && yes:
		s.yes = true
	case isFlag:
		s.no = true
	case !isNull(cell):
		s.other = true
	}
}

func (l *layout) sampleColumns(head []byte) []columnSample {
	samples := make([]columnSample, len(l.header))
	for i, header := range l.header {
		samples[i].holdsStatus = fold(header) == "status" || strings.HasSuffix(fold(header), "state")
	}

	rows := spreadsheet.NewReader(bytes.NewReader(head), l.delimiter)
	for {
		cells, err := rows.Read()
		if err != nil {
			break // the sample may end within a row
		}
		if rows.Line <= l.headerLine || slices.Equal(cells, l.header) {
			continue
		}

		for i, cell := range cells[:min(len(cells), len(samples))] {
			samples[i].add(spreadsheet.Unescape(cell))
		}
	}
	return samples
}

// noteUnknown records what a column that is not read suggests about the file.
func (l *layout) noteUnknown(col consentColumn, s columnSample) {
	if strings.Contains(col.name, "consent") || strings.HasPrefix(col.name, "optin") { // such as "Consent source"
		l.audienceColumn = col.index
		return
	}

	// SparkPost's and Mandrill's lists of blocks have these flags, which are not about consent.
	if inWordList("transactional nontransactional expired", col.name) {
		return
	}

	isFlag := s.yes && s.no && !s.other
	if isFlag || (s.holdsStatus && s.active) {
		l.unknownFlag = col.index
	}
}

// hasOurScope reports whether someone added our tenant column to the file. A contact's field is unlikely to be spelled alike.
func (l *layout) hasOurScope() bool {
	return slices.Contains(l.header, "tenant") || slices.Contains(l.header, "all_tenants")
}

// onlyAboutEmail reports whether a phone column is merely a detail of the contact.
func (l *layout) onlyAboutEmail() bool {
	return l.listsContacts && !slices.ContainsFunc(l.consent, func(col consentColumn) bool { return col.channel != notifyq.ChannelEmail })
}

// consentFor returns the columns that decide about a channel. Unsure ones are returned only if there are no others.
func (l *layout) consentFor(channel notifyq.Channel) []consentColumn {
	// In a file with email addresses, another channel's own column replaces those that name no channel.
	isOwn := func(col consentColumn) bool { return col.channel == channel && !col.unsure }
	onlyOwn := l.has(colEmail) && channel != notifyq.ChannelEmail && slices.ContainsFunc(l.consent, isOwn)

	var columns []consentColumn
	for _, col := range l.consent {
		general := col.channel == "" && !onlyOwn
		namesChannel := col.channel == "other" && strings.Contains(col.name, fold(string(channel)))
		if col.channel == channel || general || namesChannel {
			columns = append(columns, col)
		}
	}

	decides := func(col consentColumn) bool { return !col.unsure && !col.hasOnlyDates() }
	if slices.ContainsFunc(columns, decides) {
		return slices.DeleteFunc(columns, func(col consentColumn) bool { return col.unsure })
	}
	return columns
}

// readConsent reads the row's consent columns. explained says that the row has a reason or an SMTP status elsewhere.
func (r row) readConsent(opts *Options, explained bool) (consent, error) {
	channel := cmp.Or(notifyq.Channel(r.value(colChannel)), opts.Channel)
	channel, err := opts.knownChannel(channel)
	if err != nil && r.consent != nil { // without consent columns, the channel does not matter here
		return consent{}, err
	}
	if r.isEmail() || (channel == "" && r.has(colEmail)) {
		channel = notifyq.ChannelEmail
	}

	columns := r.consentFor(cmp.Or(channel, notifyq.ChannelSMS))
	onlyOtherChannels := columns == nil && r.consent != nil
	mailchimpEmail := r.isMailchimp && channel == notifyq.ChannelEmail
	if onlyOtherChannels && !explained && !mailchimpEmail {
		return consent{}, r.columnError(r.consent[0].index, "is about another channel, and no column shows who opted out of this one")
	}

	evidence := consent{decisive: r.isMailchimp} // Mailchimp's file of subscribers has no consent column
	for _, col := range columns {
		text := spreadsheet.Unescape(r.cells[col.index])
		if r.ignoresCell(col, text, opts, explained) {
			continue
		}
		if !evidence.readCell(col, text, r) {
			return consent{}, r.columnError(col.index, unreadableRule)
		}
	}

	if evidence.datedReasons != nil && r.resubscribedAfter(evidence.blockDate) {
		evidence.subscribed = true
		evidence.decisive = true
	}
	return evidence, nil
}

// ignoresCell reports whether a cell in a consent column is about something else, such as a failed delivery.
func (r row) ignoresCell(col consentColumn, text string, o *Options, explained bool) bool {
	switch {
	case col.unsure && explained:
		return true
	case col.unsure && r.isMailchimp && !inWordList("unsubscribed cleaned", fold(text)):
		return true
	case col.meaning != meansStatus:
		return false
	case isStatusCode(text):
		return true
	default:
		hasReason := explained || o.Reason != ""
		return hasReason && !r.listsContacts && inWordList(failedNames, fold(text))
	}
}

// resubscribedAfter ignores a plain subscription date, which may be the date of an earlier import.
func (r row) resubscribedAfter(date string) bool {
	i := r.findHeader("resubscribed resubscribedat resubscribedon resubscribeddate resubscribedate")
	if i < 0 {
		return false
	}

	left, ok := parseTime(date)
	returned, _ := parseTime(spreadsheet.Unescape(r.cells[i]))
	return ok && returned.After(left)
}

const unreadableRule = "has a value that is not a known reason or consent; write subscribed or unsubscribed, " +
	"or keep only the rows to block and remove the column"
