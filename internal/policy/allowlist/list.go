// Package allowlist limits the recipients that a process may send to. It refuses whatever it cannot parse.
package allowlist

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

const (
	maxEntries    = 1000
	maxEntryBytes = 2048
	// A longer number is an exact entry, because it can be the start of another person's number.
	maxPrefixDigits = 7
)

// Mailbox returns the canonical form of text if it is exactly one email address, or else "".
type Mailbox func(text string) string

// List is a set of rules.
type List map[rule]bool

type rule struct{ kind, value string }

const (
	ruleExact    = "exact"
	ruleDomain   = "domain"
	rulePrefix   = "prefix"
	ruleExcluded = "excluded" // a number prefix
)

var (
	separators  = strings.NewReplacer("(0)", "", " ", "", "-", "", ".", "", "(", "", ")", "")
	numberEntry = regexp.MustCompile(`^(!?)(\+[1-9]\d{0,14})(\*?)$`)
	likeNumber  = regexp.MustCompile(`^\+(\PN*\pN){6}`)
	e164        = regexp.MustCompile(`^\+[1-9]\d{6,14}$`)
)

// Parse validates entries. Its errors never quote one.
func Parse(entries []string, mailbox Mailbox) (List, error) {
	if len(entries) > maxEntries {
		return nil, errors.New("must have at most 1,000 entries")
	}

	list := List{}
	allows := false
	for i, entry := range entries {
		rules := parseEntry(strings.TrimSpace(entry), mailbox)
		if rules == nil {
			return nil, fmt.Errorf("must have only domains such as @shop.example, number prefixes such as +44, and single recipients "+
				"of at most 2,048 bytes; entry %d is none of these", i+1)
		}

		for _, r := range rules {
			list[r] = true
			allows = allows || r.kind != ruleExcluded
		}
	}

	if !allows {
		return nil, errors.New("must allow at least one recipient; leave it unset to allow all")
	}
	return list, nil
}

// parseEntry returns the rules that an entry stands for, or nil if it is invalid.
func parseEntry(entry string, mailbox Mailbox) []rule {
	if entry == "" || len(entry) > maxEntryBytes {
		return nil
	}
	if entry[0] == '-' && strings.ContainsAny(entry, "+@") {
		return nil // meant as an exclusion
	}

	if rules := parseNumber(entry); rules != nil {
		return rules
	}
	if rules := parseDomain(entry, mailbox); rules != nil {
		return rules
	}

	// Only numbers can be excluded, but a Matrix room such as !abc:example.org starts in the same way.
	isExclusion := entry[0] == '!' && !strings.Contains(entry, ":")
	if isExclusion || strings.Contains(entry, "*") {
		return nil
	}

	if address := mailbox(entry); address != "" {
		return []rule{{kind: ruleExact, value: address}}
	}
	if !isID(entry) {
		return nil
	}
	return []rule{{kind: ruleExact, value: entry}}
}

// parseNumber parses entries such as +442079460123, +44 and !+449. It returns nil for any other.
func parseNumber(entry string) []rule {
	match := numberEntry.FindStringSubmatch(separators.Replace(entry))
	if match == nil {
		return nil
	}

	negated := match[1] != ""
	number := match[2]
	hasWildcard := match[3] != ""

	switch {
	case negated:
		return []rule{{kind: ruleExcluded, value: number}}
	case hasWildcard || len(number) <= len("+")+maxPrefixDigits:
		return []rule{{kind: rulePrefix, value: number}}
	default:
		return []rule{{kind: ruleExact, value: number}}
	}
}

// parseDomain parses entries such as @shop.example, *@shop.example and shop.example. It returns nil for any other.
func parseDomain(entry string, mailbox Mailbox) []rule {
	name := strings.TrimPrefix(entry, "*@")
	name = strings.TrimPrefix(name, "@")

	// An address at the domain gives its canonical form.
	_, host, _ := strings.Cut(mailbox("a@"+name), "@")
	if host == "" {
		return nil
	}

	hasDot := strings.Contains(host, ".")
	switch {
	case hasDot && strings.Contains(entry, "@"):
		return []rule{{kind: ruleDomain, value: host}}
	case hasDot || entry[0] == '@': // ann.lee and @alerts can also be IDs
		return []rule{{kind: ruleDomain, value: host}, {kind: ruleExact, value: entry}}
	default:
		return nil
	}
}

// isID reports whether entry can be an ID, a token or a URL, rather than a mistyped address, number or list.
func isID(entry string) bool {
	if strings.ContainsFunc(entry, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }) {
		return false
	}
	if strings.Contains(entry, "://") {
		return true
	}
	return entry[0] != '+' && !strings.ContainsAny(entry, `,;"<>`) && !strings.ContainsAny(entry[1:], "@!")
}

// allows reports whether the list matches a recipient that is in its canonical form. It ignores exclusions.
func (l List) allows(recipient string, isMailbox bool) bool {
	if l[rule{kind: ruleExact, value: recipient}] {
		return true
	}
	if !isMailbox {
		return e164.MatchString(recipient) && l.hasPrefix(rulePrefix, recipient)
	}

	local, host, _ := strings.Cut(recipient, "@")
	if strings.ContainsAny(local, "%!") {
		return false // some servers relay these to another domain
	}
	return l[rule{kind: ruleDomain, value: host}]
}

func (l List) hasPrefix(kind, number string) bool {
	for i := range len(number) {
		if l[rule{kind: kind, value: number[:i+1]}] {
			return true
		}
	}
	return false
}

// canonical is the same for lists that differ only in order and spelling.
func (l List) canonical() string {
	var lines []string
	for r := range l {
		lines = append(lines, r.kind+" "+r.value)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
