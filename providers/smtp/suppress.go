package smtp

import (
	"slices"
	"strings"
)

// isUnknownMailbox reports whether a permanent refusal proves that the recipient's mailbox does not exist. A reply after
// DATA could concern a copy recipient, and servers also report a bad sender in reply to RCPT.
func (e *ReplyError) isUnknownMailbox() bool {
	text := strings.ToLower(e.Text)
	mentions := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	if e.Stage != string(stageRCPT) || mentions("sender", "from address", "quota", "mailbox full", "is full", "blocked", "blacklist") {
		return false
	}
	switch e.EnhancedCode {
	case "5.1.1", "5.1.6", "5.1.10":
		return true
	case "5.2.1": // Gmail also uses it for a mailbox that receives mail too quickly
		return mentions("disabled", "inactive")
	case "", "5.0.0":
		return mentions("user unknown", "unknown user", "no such user", "no such mailbox", "no such recipient")
	}
	return false
}
