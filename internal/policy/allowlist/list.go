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
	exact    = "exact"
	domain   = "domain"
	prefix   = "prefix"
	excluded = "excluded" // a number prefix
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
			allows = allows || r.kind != excluded
		}
	}

	if !allows {
		return nil, errors.New("must allow at least one recipient; leave it unset to allow all")
	}
	return list, nil
}

// parseEntry returns nil for an invalid entry.
func parseEntry(entry string, mailbox Mailbox) []rule {
	switch m := numberEntry.FindStringSubmatch(separators.Replace(entry)); {
	case entry == "" || len(entry) > maxEntryBytes || (entry[0] == '-' && strings.ContainsAny(entry, "+@")): // meant as an exclusion
		return nil
	case m == nil:
	case m[1] != "":
		return []rule{{excluded, m[2]}}
	case m[3] != "" || len(m[2]) <= 1+maxPrefixDigits:
		return []rule{{prefix, m[2]}}
	default:
		return []rule{{exact, m[2]}}
	}

	_, host, _ := strings.Cut(mailbox("a@"+strings.TrimPrefix(strings.TrimPrefix(entry, "*@"), "@")), "@")
	switch isURL := strings.Contains(entry, "://"); {
	case strings.Contains(host, ".") && strings.Contains(entry, "@"):
		return []rule{{domain, host}}
	case strings.Contains(host, "."), host != "" && entry[0] == '@': // ann.lee and @alerts can also be IDs
		return []rule{{domain, host}, {exact, entry}}
	case strings.Contains(entry, "*"), entry[0] == '!' && !strings.Contains(entry, ":"): // a Matrix room has both
		return nil
	case mailbox(entry) != "":
		return []rule{{exact, mailbox(entry)}}
	case strings.ContainsFunc(entry, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }),
		!isURL && (strings.ContainsAny(entry, `,;"<>`) || strings.ContainsAny(entry[1:], "@!") || entry[0] == '+'):
		return nil
	}

	return []rule{{exact, entry}}
}

// allows reports whether the list matches a recipient that is in its canonical form. It ignores exclusions.
func (l List) allows(recipient string, isMailbox bool) bool {
	found := l[rule{exact, recipient}]
	if local, host, _ := strings.Cut(recipient, "@"); isMailbox {
		return found || (l[rule{domain, host}] && !strings.ContainsAny(local, "%!")) // some servers relay these to another domain
	}
	return found || (e164.MatchString(recipient) && l.hasPrefix(prefix, recipient))
}

func (l List) hasPrefix(kind, number string) bool {
	for i := range len(number) {
		if l[rule{kind, number[:i+1]}] {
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
