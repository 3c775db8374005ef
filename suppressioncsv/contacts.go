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

// find returns the position of the first of the headers, or -1.
func (l *layout) find(names string) int {
	return slices.IndexFunc(l.header, func(header string) bool { return listed(names, fold(header)) })
}

// findConsent finds the consent columns, and decides whether the file lists contacts.
func (l *layout) findConsent(head []byte) error {
	l.mailchimp = l.find(mailchimpHeaders) >= 0 || slices.Contains(l.header, "OPTIN_TIME")
	l.vendor = l.mailchimp || l.find(vendorHeaders) >= 0
	l.audience = l.find(audienceHeaders)
	l.unknownFlag = -1

	if l.vendor {
		l.ignoreAudienceFields()
	} else if l.has(colHash) {
		return nil // Export wrote the file
	}

	for i, s := range l.sampleColumns(head) {
		l.classifyColumn(i, s)
	}

	if l.vendor {
		l.contacts = true
		return nil
	}

	hasConsent := slices.ContainsFunc(l.consent, func(c consentColumn) bool { return !c.unsure && !c.explain })
	if !hasConsent || !l.hasProfileColumn() {
		return nil
	}
	l.contacts = true

	ambiguous := slices.Concat(l.at[colCategory], l.at[colExpires])
	if ambiguous != nil && !l.hasOurScope() {
		return l.refuse(ambiguous[0], "could be a contact's own field; remove it, or remove the columns that describe contacts, such as names")
	}
	return nil
}

// classifyColumn adds a column to l.consent if its header or its values are about consent.
func (l *layout) classifyColumn(index int, s sample) {
	c, isConsent := asConsent(index, l.header[index])

	holdsStates := c.name == "status" || (s.hasSubscribers() && slices.Contains(l.at[colType], index))
	holdsConsentDates := isConsent && c.dated
	if l.reserved(index) && !holdsStates && !holdsConsentDates {
		return
	}

	if !isConsent {
		isTopicFlag := c.topic && (s.yes || s.no) && !s.other
		if !s.hasSubscribers() && !isTopicFlag {
			l.noteUnknown(c, s)
			return
		}
		c = consentColumn{index: index, name: c.name, channel: c.channel, unsure: true}
	}

	isOptInDate := c.hasOnlyDates() && !strings.Contains(c.name, "marketingconsent") && !strings.Contains(c.name, "status")
	if isOptInDate {
		l.audience = index
		return
	}
	if l.vendor && !l.adopt(&c) {
		return
	}

	l.consent = append(l.consent, c)
	if s.hasSubscribers() {
		l.contacts = true
	}
}

// hasProfileColumn reports whether a column describes contacts, such as their names or orders.
func (l *layout) hasProfileColumn() bool {
	return l.audience >= 0 || l.find(nameHeaders) >= 0
}

// reserved reports whether the header at index is one of columnNames, and is read as such.
func (l *layout) reserved(index int) bool {
	return slices.ContainsFunc(l.at[:], func(positions []int) bool { return slices.Contains(positions, index) })
}

// ignoreAudienceFields keeps only the address and our scope, because the account's owner chose the names of the other fields.
func (l *layout) ignoreAudienceFields() {
	for c, positions := range l.at {
		isAddress := column(c) <= colPhone
		switch {
		case isAddress && positions != nil:
			l.at[c] = positions[:1]
		case l.hasOurScope():
			l.at[c] = slices.DeleteFunc(positions, func(i int) bool {
				return !listed("tenant all_tenants category", l.header[i])
			})
		default:
			l.at[c] = nil
		}
	}

	if i := l.find("emailaddress"); i >= 0 {
		l.at[colEmail] = []int{i}
	} else if i := l.find("email"); i >= 0 {
		l.at[colEmail] = []int{i}
	}
}

// adopt lets a vendor's own columns outrank audience fields. It returns false for a column to ignore.
func (l *layout) adopt(c *consentColumn) bool {
	own := listed(mailchimpHeaders+" "+vendorHeaders, c.name) && (!l.mailchimp || c.name != "acceptsmarketing")
	trusted := own || c.channel == notifyq.ChannelSMS || c.reason == notifyq.SuppressionUnsubscribe
	if !trusted {
		isClearStatus := c.meaning == meansStatus && !c.unsure
		if l.mailchimp && !isClearStatus {
			return false
		}

		clearlyBlocks := c.meaning == meansBlocked && c.name != "inactive"
		if l.mailchimp || (c.channel == "" && !clearlyBlocks) {
			c.unsure = true
		}
	}

	c.channel = cmp.Or(c.channel, notifyq.ChannelEmail)
	return true
}

// sample describes a column's values at the start of the file.
type sample struct {
	subscribed  bool // a word that only a list of contacts has
	active      bool // a word that may describe something else, such as "active"
	gone        bool // an opt-out or a bounce
	yes         bool
	no          bool
	other       bool // neither yes nor no
	holdsStatus bool // by its header
}

// hasSubscribers reports whether the column calls someone subscribed, whatever its header.
func (s *sample) hasSubscribers() bool { return s.subscribed || (s.active && s.gone) }

func (s *sample) add(cell string) {
	word := fold(cell)
	if listed("subscribed neversubscribed notsubscribed nonsubscribed optedin", word) {
		s.subscribed = true
	}
	if listed(activeNames, word) || listed(subscribedNames, word) {
		s.active = true
	}

	reason := reasonNamed(word)
	blockedStatus := s.holdsStatus && (reason != "" || word == "inactive" || listed(optOutNames, word))
	if blockedStatus || reason == notifyq.SuppressionUnsubscribe || reason == notifyq.SuppressionBounce {
		s.gone = true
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

func (l *layout) sampleColumns(head []byte) []sample {
	samples := make([]sample, len(l.header))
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
func (l *layout) noteUnknown(c consentColumn, s sample) {
	if strings.Contains(c.name, "consent") || strings.HasPrefix(c.name, "optin") { // such as "Consent source"
		l.audience = c.index
		return
	}
	if listed("transactional nontransactional expired", c.name) { // SparkPost's and Mandrill's lists of blocks
		return
	}

	isFlag := s.yes && s.no && !s.other
	if isFlag || (s.holdsStatus && s.active) {
		l.unknownFlag = c.index
	}
}

// hasOurScope reports whether someone added our tenant column to the file. A contact's field is unlikely to be spelled alike.
func (l *layout) hasOurScope() bool {
	return slices.Contains(l.header, "tenant") || slices.Contains(l.header, "all_tenants")
}

// onlyAboutEmail reports whether a phone column is merely a detail of the contact.
func (l *layout) onlyAboutEmail() bool {
	return l.contacts && !slices.ContainsFunc(l.consent, func(c consentColumn) bool { return c.channel != notifyq.ChannelEmail })
}

// consentFor returns the columns that decide about a channel. Unsure ones are returned only if there are no others.
func (l *layout) consentFor(channel notifyq.Channel) []consentColumn {
	// In a file with email addresses, another channel's own column replaces those that name no channel.
	isOwn := func(c consentColumn) bool { return c.channel == channel && !c.unsure }
	onlyOwn := l.has(colEmail) && channel != notifyq.ChannelEmail && slices.ContainsFunc(l.consent, isOwn)

	var columns []consentColumn
	for _, c := range l.consent {
		general := c.channel == "" && !onlyOwn
		namesChannel := c.channel == "other" && strings.Contains(c.name, fold(string(channel)))
		if c.channel == channel || general || namesChannel {
			columns = append(columns, c)
		}
	}

	decides := func(c consentColumn) bool { return !c.unsure && !c.hasOnlyDates() }
	if slices.ContainsFunc(columns, decides) {
		return slices.DeleteFunc(columns, func(c consentColumn) bool { return c.unsure })
	}
	return columns
}

// readConsent reads the row's consent columns. explained says that the row has a reason or an SMTP status elsewhere.
func (r row) readConsent(o *Options, explained bool) (consent, error) {
	channel := cmp.Or(notifyq.Channel(r.value(colChannel)), o.Channel)
	channel, err := o.knownChannel(channel)
	if err != nil && r.consent != nil { // without consent columns, the channel does not matter here
		return consent{}, err
	}
	if r.isEmail() || (channel == "" && r.has(colEmail)) {
		channel = notifyq.ChannelEmail
	}

	columns := r.consentFor(cmp.Or(channel, notifyq.ChannelSMS))
	onlyOtherChannels := columns == nil && r.consent != nil
	mailchimpEmail := r.mailchimp && channel == notifyq.ChannelEmail
	if onlyOtherChannels && !explained && !mailchimpEmail {
		return consent{}, r.refuse(r.consent[0].index, "is about another channel, and no column shows who opted out of this one")
	}

	v := consent{decisive: r.mailchimp} // Mailchimp's file of subscribers has no consent column
	for _, c := range columns {
		text := spreadsheet.Unescape(r.cells[c.index])
		if r.ignoresCell(c, text, o, explained) {
			continue
		}
		if !v.read(c, text, r) {
			return consent{}, r.refuse(c.index, unreadableRule)
		}
	}

	if v.dated != nil && r.resubscribedAfter(v.date) {
		v.subscribed = true
		v.decisive = true
	}
	return v, nil
}

// ignoresCell reports whether a cell in a consent column is about something else, such as a failed delivery.
func (r row) ignoresCell(c consentColumn, text string, o *Options, explained bool) bool {
	switch {
	case c.unsure && explained:
		return true
	case c.unsure && r.mailchimp && !listed("unsubscribed cleaned", fold(text)):
		return true
	case c.meaning != meansStatus:
		return false
	case isStatusCode(text):
		return true
	default:
		hasReason := explained || o.Reason != ""
		return hasReason && !r.contacts && listed(failedNames, fold(text))
	}
}

// resubscribedAfter ignores a plain subscription date, which may be the date of an earlier import.
func (r row) resubscribedAfter(date string) bool {
	i := r.find("resubscribed resubscribedat resubscribedon resubscribeddate resubscribedate")
	if i < 0 {
		return false
	}

	left, ok := parseTime(date)
	returned, _ := parseTime(spreadsheet.Unescape(r.cells[i]))
	return ok && returned.After(left)
}

const unreadableRule = "has a value that is not a known reason or consent; write subscribed or unsubscribed, " +
	"or keep only the rows to block and remove the column"
