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
	l.mailchimp, l.audience = l.find(mailchimpHeaders) >= 0 || slices.Contains(l.header, "OPTIN_TIME"), l.find(audienceHeaders)
	l.vendor = l.mailchimp || l.find(vendorHeaders) >= 0
	l.unknownFlag = -1
	if l.vendor {
		l.ignoreAudienceFields()
	} else if l.has(colHash) {
		return nil
	}

	for i, s := range l.sampleColumns(head) {
		c, ok := asConsent(i, l.header[i])
		holdsStates := c.name == "status" || (s.hasSubscribers() && slices.Contains(l.at[colType], i))
		switch {
		case l.reserved(i) && !holdsStates && (!ok || !c.dated):
			continue
		case !ok && (s.hasSubscribers() || (c.topic && (s.yes || s.no) && !s.other)):
			c = consentColumn{index: i, name: c.name, channel: c.channel, unsure: true}
		case !ok:
			l.noteUnknown(c, s)
			continue
		}

		if c.dated && c.meaning != meansBlocked && !strings.Contains(c.name, "marketingconsent") && !strings.Contains(c.name, "status") {
			l.audience = i // the date of an opt-in
		} else if !l.vendor || l.adopt(&c) {
			l.consent = append(l.consent, c)
			l.contacts = l.contacts || s.hasSubscribers()
		}
	}

	l.contacts = l.contacts || l.vendor
	profile := max(l.audience, l.find(nameHeaders))
	if l.vendor || profile < 0 || !slices.ContainsFunc(l.consent, func(c consentColumn) bool { return !c.unsure && !c.explain }) {
		return nil
	}

	l.contacts = true
	if ambiguous := slices.Concat(l.at[colCategory], l.at[colExpires]); ambiguous != nil && !l.hasOurScope() {
		return l.refuse(ambiguous[0], "could be a contact's own field; remove it, or remove the columns that describe contacts, such as names")
	}
	return nil
}

func (l *layout) reserved(index int) bool {
	return slices.ContainsFunc(l.at[:], func(positions []int) bool { return slices.Contains(positions, index) })
}

// ignoreAudienceFields keeps only the address and our scope, because the account's owner chose the names of the other fields.
func (l *layout) ignoreAudienceFields() {
	for c, positions := range l.at {
		l.at[c] = nil
		if column(c) <= colPhone && positions != nil {
			l.at[c] = positions[:1]
		} else if l.hasOurScope() {
			l.at[c] = slices.DeleteFunc(positions, func(i int) bool { return !listed("tenant all_tenants category", l.header[i]) })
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
	if !own && c.channel != notifyq.ChannelSMS && c.reason != notifyq.SuppressionUnsubscribe {
		if l.mailchimp && (c.meaning != meansStatus || c.unsure) {
			return false
		}
		c.unsure = c.unsure || l.mailchimp || (c.channel == "" && (c.meaning != meansBlocked || c.name == "inactive"))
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
	reason := reasonNamed(word)
	s.subscribed = s.subscribed || listed("subscribed neversubscribed notsubscribed nonsubscribed optedin", word)
	s.active = s.active || listed(activeNames, word) || listed(subscribedNames, word)
	s.gone = s.gone || reason == notifyq.SuppressionUnsubscribe || reason == notifyq.SuppressionBounce ||
		(s.holdsStatus && (reason != "" || word == "inactive" || listed(optOutNames, word)))
	if yes, err := parseBool("", cell); word != "" && err == nil { // 0 and 1 may be numbers
		s.yes = s.yes || yes
		s.no = s.no || !yes
	} else if !isNull(cell) {
		s.other = true
	}
}

func (l *layout) sampleColumns(head []byte) []sample {
	samples := make([]sample, len(l.header))
	for i, header := range l.header {
		samples[i].holdsStatus = fold(header) == "status" || strings.HasSuffix(fold(header), "state")
	}

	rows := spreadsheet.NewReader(bytes.NewReader(head), l.delimiter)
	for cells, err := rows.Read(); err == nil; cells, err = rows.Read() {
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
	switch {
	case strings.Contains(c.name, "consent"), strings.HasPrefix(c.name, "optin"): // such as "Consent source"
		l.audience = c.index
	case listed("transactional nontransactional expired", c.name): // SparkPost's and Mandrill's lists of blocks
	case s.yes && s.no && !s.other, s.holdsStatus && s.active:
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
func (l *layout) consentFor(channel notifyq.Channel) (columns []consentColumn) {
	specific := l.has(colEmail) && channel != notifyq.ChannelEmail &&
		slices.ContainsFunc(l.consent, func(c consentColumn) bool { return c.channel == channel && !c.unsure })
	for _, c := range l.consent {
		if c.channel == channel || (c.channel == "" && !specific) || (c.channel == "other" && strings.Contains(c.name, fold(string(channel)))) {
			columns = append(columns, c)
		}
	}

	if slices.ContainsFunc(columns, func(c consentColumn) bool { return !c.unsure && (!c.dated || c.meaning == meansBlocked) }) {
		return slices.DeleteFunc(columns, func(c consentColumn) bool { return c.unsure })
	}
	return columns
}

// readConsent reads the row's consent columns. explained says that the row has a reason or an SMTP status elsewhere.
func (r row) readConsent(o *Options, explained bool) (v consent, err error) {
	channel, err := o.knownChannel(cmp.Or(notifyq.Channel(r.value(colChannel)), o.Channel))
	if err != nil && r.consent != nil {
		return v, err
	}

	if r.isEmail() || (channel == "" && r.has(colEmail)) {
		channel = notifyq.ChannelEmail
	}

	columns := r.consentFor(cmp.Or(channel, notifyq.ChannelSMS))
	if columns == nil && r.consent != nil && !explained && (!r.mailchimp || channel != notifyq.ChannelEmail) {
		return v, r.refuse(r.consent[0].index, "is about another channel, and no column shows who opted out of this one")
	}

	v.decisive = r.mailchimp // its file of subscribers has no such column
	for _, c := range columns {
		text := spreadsheet.Unescape(r.cells[c.index])
		switch {
		case c.unsure && explained:
		case c.unsure && r.mailchimp && !listed("unsubscribed cleaned", fold(text)):
		case c.meaning == meansStatus && isStatusCode(text):
		case c.meaning == meansStatus && !r.contacts && listed(failedNames, fold(text)) && (explained || o.Reason != ""):
		case !v.read(c, text, r):
			return v, r.refuse(c.index, unreadableRule)
		}
	}

	if v.dated != nil && r.resubscribedAfter(v.date) {
		v.subscribed = true
		v.decisive = true
	}
	return v, nil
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
