package journal

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// A verdict is what one record says about a message.
type verdict int

const (
	absent    verdict = iota // the record has no status
	unclear                  // its status is not understood
	postponed                // it neither shows nor disproves that the vendor accepted the message
	notSent
	accepted // a later failure can still outrank it
	wentOut
)

// verdicts has the statuses of SES, SendGrid, Mailgun, Postmark, Resend, Brevo, Twilio, Vonage, GOV.UK Notify and SMPP, as
// returned by lowerLetters.
var verdicts = func() map[string]verdict {
	lists := map[verdict]string{
		postponed: `defer deferred deferral temporaryfail`,
		notSent: `failed failure error errored reject rejected rejection refused blocked drop dropped canceled cancelled
			expired invalid invalidemail suppressed undelivered undeliverable notsent unsent notdelivered deadlettered
			failedtosend sendfailed sendingfailed deliveryfailed renderingfailure renderingfailed policyrejection generationfailure
			generationrejection smtpapierror permanentfail permanentfailure temporaryfailure technicalfailure validationfailed
			virusscanfailed emailaddressdoesntexist emailaddressdoesnotexist phonenumberdoesntexist
			inboxnotacceptingmessagesrightnow phonenotacceptingmessagesrightnow undeliv rejectd`,
		accepted: `sent send accepted acceptd processed processing queued scheduled sending delivering created pending submitted
			buffered enroute request requests injection delay delayed deliverydelay deliverydelayed transient ok success succeeded
			successful sentinternationally senttoaninternationalnumber`,
		wentOut: `delivered delivery delivrd read open opened uniqueopened click clicks clicked linkclicked
			bounce bounced hardbounce hardbounces hardbounced softbounce softbounces softbounced permanentbounce transientbounce
			undeterminedbounce complaint complained spamreport spamcomplaint unsubscribe unsubscribed groupunsubscribe
			groupresubscribe subscription subscriptionchange subscriptionchanged`,
	}

	all := map[string]verdict{}
	for v, list := range lists {
		for word := range strings.FieldsSeq(list) {
			all[word] = v
		}
	}

	return all
}()

// lowerLetters removes the differences between spellings such as "Hard bounce", "hard_bounce" and "HardBounce".
func lowerLetters(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsLetter(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, text)
}

var (
	topicPrefix = regexp.MustCompile(`(?i)^\s*(email|message|sms)\.`)
	// A failure may be followed by its reason. A success may not, because "Sent (failed)" is none.
	failureReason = regexp.MustCompile(`(:| - | \().*`)
	plainStatus   = regexp.MustCompile(`^([\pL _.'’-]{1,50}|[\d.]{1,5})$`)
)

func verdictOf(value string) verdict {
	const maxStatusBytes = 1000
	if len(value) > maxStatusBytes {
		return unclear
	}

	value = topicPrefix.ReplaceAllString(value, "")
	if v, known := verdicts[lowerLetters(value)]; known {
		return v
	}

	withoutReason := failureReason.ReplaceAllString(value, "")
	if verdicts[lowerLetters(withoutReason)] == notSent {
		return notSent
	}
	return unclear
}

// A field is a cell with its column's name, or a JSON member.
type field struct {
	name  string // from fieldName
	value string
}

// order is lowest for the field that decides. Fields with a word come first, then those without one, and then ambiguous names.
func (f field) order() int {
	switch rank := rankOf(f.name); {
	case rank == ambiguousName && verdictOf(f.value) == unclear:
		return 2*notStatus + 1
	case rank == ambiguousName:
		return 2 * notStatus
	case lowerLetters(f.value) == "" || strings.HasPrefix(f.value, "{"):
		return notStatus + rank
	default:
		return rank
	}
}

// fieldName drops the path of a flattened member, as in "event-data.event".
func fieldName(name string) string {
	dot := strings.LastIndexByte(strings.TrimRight(name, ". "), '.')
	return lowerLetters(name[dot+1:])
}

// The ranks of fields' names, in the order in which they decide.
const (
	deliveryStatus = iota
	plainName
	eventName
	ambiguousName // it may hold something else, such as "sms" or "California"
	notStatus
)

func rankOf(name string) int {
	switch name {
	case "deliverystatus", "deliverystate", "messagestatus", "emailstatus", "smsstatus", "sendstatus", "finalstatus", "lastdeliveryevent":
		return deliveryStatus
	case "status", "currentstatus", "laststatus":
		return plainName
	case "event", "eventtype", "eventname", "lastevent", "recordtype":
		return eventName
	case "type", "notificationtype", "state", "result", "outcome", "action":
		return ambiguousName
	}

	if strings.HasSuffix(name, "status") {
		return ambiguousName
	}
	return notStatus
}

// A status is the verdict of a record's fields.
type status struct {
	verdict   verdict
	text      string // describes an unclear status
	ambiguous string // the field's name, if it may hold something else
}

// statusOf lets the best status field decide. An empty field or a code such as "5.1.1" yields to the next one.
func statusOf(fields []field) status {
	severity := slices.IndexFunc(fields, func(f field) bool { return f.name == "severity" })
	temporary := severity >= 0 && lowerLetters(fields[severity].value) == "temporary" // Mailgun is still trying

	fields = slices.DeleteFunc(fields, func(f field) bool { return rankOf(f.name) == notStatus })
	if len(fields) == 0 {
		return status{}
	}

	slices.SortStableFunc(fields, func(a, b field) int { return a.order() - b.order() })
	best := fields[0]
	found := status{verdict: verdictOf(best.value), text: describeStatus(best.value)}
	if rankOf(best.name) == ambiguousName && !topicPrefix.MatchString(best.value) {
		found.ambiguous = best.name
	}

	// A success is unclear if a field of similar rank reports a failure.
	for _, other := range fields[1:] {
		rival := other.order() == best.order() || (best.order() == plainName && other.order() == eventName)
		if rival && found.verdict >= accepted && verdictOf(other.value) == notSent {
			return status{verdict: unclear, text: found.text + " beside " + describeStatus(other.value)}
		}
	}

	if found.verdict == notSent && temporary {
		found.verdict = postponed
	}
	return found
}

// describeStatus quotes a status, unless it could be an address or a message.
func describeStatus(value string) string {
	value = strings.TrimSpace(value)
	switch {
	case value == "":
		return "an empty status"
	case plainStatus.MatchString(value):
		return strconv.Quote(value)
	}
	return "other text"
}

var (
	envelopeName = regexp.MustCompile(`^(data|detail|eventdata|message|body|payload|response|result)$`)
	// The sender chooses the members of these objects.
	senderData = regexp.MustCompile(`tags|meta|variables|vars|args|headers|personali[sz]ation|custom`)
)

// statusOfJSON prefers the status of a message to that of its envelope.
func statusOfJSON(value []byte, depth int) status {
	if depth > maxDepth {
		return status{}
	}

	var fields []field
	var nested status
	for _, m := range membersOf(value) {
		if m.value[0] == '[' || senderData.MatchString(m.name) {
			continue
		}

		isObject := m.value[0] == '{' || bytes.HasPrefix(m.value, []byte(`"{`))
		if !isObject {
			f := field{name: m.name}
			if err := json.Unmarshal(m.value, &f.value); err != nil { // a number or a boolean
				f.value = string(m.value)
			}
			fields = append(fields, f)
			continue
		}

		inner := statusOfJSON(m.value, depth+1)
		if inner.isCertain() && envelopeName.MatchString(m.name) && deliveryKey.Match(m.value) {
			return inner
		}
		if !nested.isCertain() && inner.verdict != absent {
			nested = inner
		}
	}

	own := statusOf(fields)
	mayBeNoStatus := !own.isCertain() && own.verdict == unclear
	if own.verdict == absent || (mayBeNoStatus && nested.verdict != absent) {
		return nested
	}
	return own
}

func (s status) isCertain() bool { return s.verdict != absent && s.ambiguous == "" }

// The first alternative skips quoted text.
var statusPair = regexp.MustCompile(`"[^"]*"|(?:^|\s)(\w*status)=("[^"]*"|[^\s,;]*)`)

// statusOfLine reads a line that belongs to no table. It may have a pair such as status=sent, or contain a JSON object.
func statusOfLine(line []byte) status {
	if start := bytes.Index(line, []byte(`{"`)); start >= 0 {
		line = withoutCSVQuoting(line[start:])
		if deliveryKey.Match(line) && len(recordsIn(line, 0)) == 0 {
			return statusOfJSON(line, 0)
		}
		return status{}
	}

	var fields []field
	for _, m := range statusPair.FindAllSubmatch(line, -1) {
		fields = append(fields, field{
			name:  fieldName(string(m[1])),
			value: strings.Trim(string(m[2]), `"`),
		})
	}

	return statusOf(fields)
}

var (
	jsonString = regexp.MustCompile(`":\s*\\?"+([^"\\]*)`)
	serverLine = regexp.MustCompile(`^[^,;\t|{"]*\d\d:\d\d:\d\d[^\s,;|]*( [^\s,;|]+){2} `)
	quotedText = regexp.MustCompile(`"[^"]*"`)
)

// guessFrom judges a record without a status field. Only a whole cell or value can be a failure, so that a subject such as
// "Payment failed" is none. A server's log line has no cells, so any word outside quotes counts.
func guessFrom(record []byte) verdict {
	record = bytes.TrimSpace(record)
	var values []string
	if !jsonStart.Match(record) {
		values, _, _ = cutRow(record, delimiters)
	}

	for _, m := range jsonString.FindAllSubmatch(record, -1) {
		values = append(values, string(m[1]))
	}

	if serverLine.Match(record) {
		unquoted := quotedText.ReplaceAllString(string(record), " ")
		words := strings.FieldsFunc(unquoted, func(r rune) bool { return strings.ContainsRune(" ()[]=:,", r) })
		values = append(values, words...)
		for i := 1; i < len(words); i++ {
			values = append(values, words[i-1]+words[i]) // "not sent"
		}
	}

	for _, value := range values {
		value = strings.Trim(topicPrefix.ReplaceAllString(value, ""), ` "`)
		if v := verdicts[lowerLetters(value)]; (v == notSent || v == postponed) && plainStatus.MatchString(value) {
			return v
		}
	}
	return wentOut
}
