package smtp

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

// Servers refuse a client that they do not admit in reply to RCPT, in the same words as a bad address. OpenSMTPD says
// "550 Invalid recipient" for both. Only the server's replies to other mail can tell the two apart.
const (
	// acceptedFor is how long an accepted message shows that the server admits this client for its domain.
	acceptedFor = 15 * time.Minute
	// refusedInARow is how many different addresses, refused with no message accepted in between, suggest that the server
	// refuses this client.
	refusedInARow = 5
	maxDomains    = 10_000
)

// replyHistory remembers what the server has accepted and refused. It is safe for concurrent use.
type replyHistory struct {
	seed maphash.Seed

	mu       sync.Mutex
	accepted map[string]time.Time // by domain
	refused  map[outcome][]uint64 // hashes of the addresses refused since the last accepted message
}

func newHistory() *replyHistory {
	return &replyHistory{
		seed:     maphash.MakeSeed(),
		accepted: map[string]time.Time{},
		refused:  map[outcome][]uint64{},
	}
}

func (h *replyHistory) recordAccepted(address string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if len(h.accepted) >= maxDomains {
		clear(h.accepted)
	}

	h.accepted[domainOf(address)] = time.Now()
	clear(h.refused)
}

// recordRefused records a refusal that may concern the client, and reports whether it probably does. Each outcome is counted
// separately, because unknown mailboxes are no sign of a missing login.
func (h *replyHistory) recordRefused(address string, as outcome) (clientRefused bool) {
	h.mu.Lock()
	defer h.mu.Unlock()

	hash := maphash.String(h.seed, strings.ToLower(address))
	if run := h.refused[as]; len(run) < refusedInARow && !slices.Contains(run, hash) {
		h.refused[as] = append(run, hash)
	}

	if len(h.refused[as]) < refusedInARow {
		return false
	}

	clear(h.accepted)
	return true
}

// admits reports whether the server has recently accepted mail for the domain of address.
func (h *replyHistory) admits(address string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, found := h.accepted[domainOf(address)]
	return found && time.Since(at) < acceptedFor
}

// forgetAccepted drops the accepted domains, because the server may have restarted with other rules.
func (h *replyHistory) forgetAccepted() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.accepted)
}

func domainOf(address string) string {
	return strings.ToLower(address[strings.LastIndexByte(address, '@')+1:])
}

// classifyRefusal classifies the reply that ended the session, and adds a remedy if a setting may have caused it.
func (s *session) classifyRefusal(reply *ReplyError) error {
	var wait time.Duration
	if s.stage.inMessage() {
		wait = s.provider.cfg.RetryDelay
	}

	err := classify(reply, s.stage.moment(s.msg.NeedsUTF8()), wait)
	switch {
	case notifyq.IsMisconfigured(err):
		return withRemedy(err, s.remedyFor(reply))
	case !notifyq.IsPermanent(err):
		return err
	case s.provider.cfg.Username == "" && reply.deniesAccess():
		return s.classifyAccessDenied(reply)
	case notifyq.SuppressionOf(err) != "" && !reply.hasEnhancedCode():
		return s.classifyUnknownMailbox(reply, err)
	}

	return err
}

// classifyAccessDenied makes the job wait for a login. Postfix gives the same reply for a blocked address, which must not open a
// circuit for other jobs.
func (s *session) classifyAccessDenied(reply *ReplyError) error {
	err := notifyq.Misconfigured(notifyq.WithCode(withRemedy(reply, s.loginRemedy()), reply.code()))
	if s.provider.history.recordRefused(s.msg.To.Email, misconfigured) {
		return err
	}
	return notifyq.WithScope(err, notifyq.ScopeRecipient)
}

// classifyUnknownMailbox returns suppressErr only if the server is known to admit this client. Otherwise the job fails without
// suppressing the address.
func (s *session) classifyUnknownMailbox(reply *ReplyError, suppressErr error) error {
	to := s.msg.To.Email
	s.provider.history.recordRefused(to, permanent)
	if s.provider.history.admits(to) {
		return suppressErr
	}
	return notifyq.Permanent(notifyq.WithCode(withRemedy(reply, checkRelayRules), reply.code()))
}

// deniesAccess reports whether the server refused RCPT with "5.7.1 access denied". It excludes Exchange's 5.4.1, which
// has the same words for a mailbox that does not exist.
func (e *ReplyError) deniesAccess() bool {
	return e.Stage == string(stageRCPT) &&
		e.EnhancedCode == "5.7.1" &&
		strings.Contains(strings.ToLower(e.Text), "access denied")
}

// isUnknownMailbox reports whether a permanent refusal says that the recipient's mailbox does not exist. A reply after
// DATA could concern a copy recipient.
func (e *ReplyError) isUnknownMailbox() bool {
	return e.Stage == string(stageRCPT) && e.asBounce().Hard(false)
}

// hasEnhancedCode also finds a code inside the text, as in "#5.1.0". The code 5.0.0 says no more than none.
func (e *ReplyError) hasEnhancedCode() bool {
	code := e.asBounce().Code()
	return code != "" && code != "5.0.0"
}

func (e *ReplyError) asBounce() bounce.Failure {
	return bounce.Failure{Diagnostic: e.EnhancedCode + " " + strings.ReplaceAll(e.Text, redactedAddress, "")}
}
