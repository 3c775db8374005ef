package suppressioncsv

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

// reasonNames lists vendors' names for each reason, in the form that fold returns.
var reasonNames = map[notifyq.SuppressionReason]string{
	notifyq.SuppressionBounce:    "bounce bounced bounces hardbounce hardbounced hard permanent cleaned",
	notifyq.SuppressionInvalid:   "invalid invalidemail bademailaddress unregistered",
	notifyq.SuppressionComplaint: "complaint complaints complained spam spamcomplaint spamreport spamreports abuse junk markedasspam",
	notifyq.SuppressionUnsubscribe: "unsubscribe unsubscribed unsubscribes unsubscription unsub optout optedout globalunsubscribe " +
		"groupunsubscribe " + translatedOptOuts,
	notifyq.SuppressionStop:   "stop stopped stopall",
	notifyq.SuppressionManual: "manual manualsuppression manuallydeactivated blocklisted",
}

// deliverableNames lists the states of addresses that can still receive messages.
const deliverableNames = "soft softbounce softbounced transient temporary deferred delayed autoresponder dnserror subscribed " +
	"processed accepted sent delivered delivery open opened click clicked"

func reasonNamed(name string) notifyq.SuppressionReason {
	for reason, names := range reasonNames {
		if inWordList(names, name) {
			return reason
		}
	}
	return ""
}

// precedence orders the reasons of a row that has several. An opt-out outranks a bounce, because it must outlast it.
var precedence = []notifyq.SuppressionReason{
	notifyq.SuppressionComplaint, notifyq.SuppressionStop, notifyq.SuppressionUnsubscribe, notifyq.SuppressionInvalid,
	notifyq.SuppressionBounce, notifyq.SuppressionManual,
}

// reason returns why the row is suppressed, or "" if it is not, and what its consent columns say.
func (r row) reason(opts *Options) (notifyq.SuppressionReason, consent, error) {
	named, deliverable := r.namedReason()
	status := r.smtpStatus()
	explained := named != "" || deliverable || status != ""

	evidence, err := r.readConsent(opts, explained)
	if err != nil {
		return "", consent{}, err
	}
	named = cmp.Or(evidence.statusReason, named)
	deliverable = deliverable || evidence.deliverable

	reasons := evidence.reasons()

	// A column such as "Blacklisted" gives no cause. Take it from the row, the options or the kind of file.
	blockedWithoutCause := reasons != nil && cmp.Or(reasons...) == ""
	if blockedWithoutCause {
		reasons = []notifyq.SuppressionReason{cmp.Or(named, opts.Reason, r.unexplainedBlock(status))}
		evidence.untyped = named == "" && opts.Reason == ""
		deliverable = deliverable && evidence.statedReasons == nil // a vendor may block an address after repeated soft bounces
	}
	if named != "" && !evidence.lifted {
		reasons = append(reasons, named)
	}

	// Nothing in the row says whether it is blocked, so the default applies.
	if reasons == nil && !evidence.decisive && !deliverable {
		reason, err := r.defaultReason(opts.Reason, status)
		if err != nil {
			return "", consent{}, err
		}

		evidence.untyped = opts.Reason == ""
		if opts.Reason != notifyq.SuppressionBounce {
			return reason, evidence, nil
		}

		// Even in an import of bounces, the row's own failure may be soft.
		reasons = append(reasons, reason)
	}

	// Vendors' bounce lists include soft bounces and blocks of the sender.
	isBounce := func(reason notifyq.SuppressionReason) bool { return reason == notifyq.SuppressionBounce }
	if slices.ContainsFunc(reasons, isBounce) {
		if deliverable || evidence.lifted || !r.isHardBounce(status, evidence.diagnostics, true) {
			reasons = slices.DeleteFunc(reasons, isBounce)
		}
	}

	// A "no" under "Accepts Marketing" is an opt-out, unless another column says that the contact never decided.
	if cmp.Or(reasons...) == "" && evidence.declined && !evidence.undecided {
		reasons = append(reasons, notifyq.SuppressionUnsubscribe)
	}

	reason := strongestReason(reasons, named)
	impliedOptOut := reason == notifyq.SuppressionUnsubscribe && named == ""
	if impliedOptOut && opts.Reason == notifyq.SuppressionStop && !r.isEmail() {
		reason = opts.Reason // the caller knows how they opted out
	}
	return reason, evidence, nil
}

// strongestReason returns the reason that the row names, unless that is a bounce. Otherwise precedence decides.
func strongestReason(reasons []notifyq.SuppressionReason, named notifyq.SuppressionReason) notifyq.SuppressionReason {
	if named != notifyq.SuppressionBounce && named != "" && slices.Contains(reasons, named) {
		return named
	}

	for _, reason := range precedence {
		if slices.Contains(reasons, reason) {
			return reason
		}
	}
	return ""
}

// unexplainedBlock is the reason of a blocked row that gives none. A marketing tool's block must not stop login codes.
func (r row) unexplainedBlock(status string) notifyq.SuppressionReason {
	switch {
	case r.listsContacts:
		return notifyq.SuppressionUnsubscribe
	case r.isEmail() && r.isHardBounce(status, nil, false):
		return notifyq.SuppressionBounce
	}
	return notifyq.SuppressionManual
}

// defaultReason decides a row that states no reason.
func (r row) defaultReason(fallback notifyq.SuppressionReason, status string) (notifyq.SuppressionReason, error) {
	if fallback != "" {
		return fallback, nil
	}

	if r.isEmail() {
		inBounceList := slices.ContainsFunc(r.values(colCode, colStatus), isStatusCode)
		if r.isHardBounce(status, nil, inBounceList) {
			return notifyq.SuppressionBounce, nil
		}
	}

	softFailure := status != "" || (r.isEmail() && r.value(colDiagnostic) != "")
	if softFailure {
		return "", nil
	}

	if err := r.checkManual(); err != nil {
		return "", err
	}
	return notifyq.SuppressionManual, nil
}

// checkManual refuses a row without a reason if the file suggests that it is not meant as a block.
func (r row) checkManual() error {
	const remedy = "keep only the rows to block, and set a type for the import"

	switch {
	case fold(r.value(colType)) != "":
		return invalid("type", "is not a known reason; remove the row, or set a default for the import")
	case r.audienceColumn >= 0 && !r.isOwnExport():
		return r.columnError(r.audienceColumn, "suggests a list of all contacts, and no column shows who opted out; "+remedy)
	case r.unknownFlag >= 0 && !r.has(colReason) && !r.isOwnExport():
		return r.columnError(r.unknownFlag,
			"may show who opted out, but its name is not known; rename it to subscribed or unsubscribed, or "+remedy)
	}

	for _, col := range r.consent {
		if col.holdsReasons {
			return r.columnError(col.index, "is empty; "+remedy)
		}
	}
	return nil
}

func (r row) isEmail() bool { return strings.Contains(r.value(colAddress), "@") }

// isHardBounce reports whether the row's failure shows that the address is dead. stated says that the file or the caller calls it a
// bounce.
func (r row) isHardBounce(status string, diagnostics []string, stated bool) bool {
	if r.isOwnExport() || !r.isEmail() {
		return stated
	}

	texts := r.values(colDiagnostic, colReason, colDetails, colType, colStatus, colCode)
	texts = slices.DeleteFunc(texts, func(text string) bool {
		return reasonNamed(fold(text)) == notifyq.SuppressionBounce // a label is not the server's reply
	})
	texts = append(texts, diagnostics...)

	failure := bounce.Failure{Status: status, Diagnostic: strings.Join(texts, "  ")}
	return failure.Hard(stated)
}

func (r row) namedReason() (reason notifyq.SuppressionReason, deliverable bool) {
	names := r.values(colType, colReason, colDiagnostic)
	for i := range names {
		names[i] = fold(names[i])
		reason = cmp.Or(reason, reasonNamed(names[i]))
		deliverable = deliverable || inWordList(deliverableNames, names[i])
	}

	if reason == notifyq.SuppressionManual && slices.Contains(names, "recipient") { // how Postmark records an opt-out
		reason = notifyq.SuppressionUnsubscribe
	}
	return reason, deliverable
}

var smtpStatuses = sync.OnceValue(func() []*regexp.Regexp {
	return []*regexp.Regexp{
		regexp.MustCompile(`(?:^|[ #-])([45]\.[0-7]\.\d{1,3})(?:$|[ :)])`),
		regexp.MustCompile(`^(?:smtp; ?)?([45][0-5]\d)\b`),
	}
})

func isStatusCode(text string) bool {
	return slices.ContainsFunc(smtpStatuses(), func(form *regexp.Regexp) bool { return form.MatchString(text) })
}

// smtpStatus returns the row's enhanced status code, or else its reply code, or "".
func (r row) smtpStatus() string {
	if !r.isEmail() { // a push service's 410 is not a temporary failure
		return ""
	}

	texts := r.values(colCode, colStatus, colType, colReason, colDiagnostic)
	for _, form := range smtpStatuses() {
		for _, text := range texts {
			if match := form.FindStringSubmatch(text); match != nil {
				return match[1]
			}
		}
	}
	return ""
}
