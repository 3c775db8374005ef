package settings

import (
	"errors"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

func userRows(s *Settings) []setting {
	return group(
		groupUsers,
		row("USERS", "false", boolean(&s.Users),
			"enable users, notices, preferences and inboxes; set it for the API and workers; -dev turns it on for its temporary database"),
		row("USERS_RETENTION_DAYS", "90", integer(&s.UsersRetentionDays, 1, maxKeepDays),
			"days for which inbox items are kept and repeated notices are recognized").readBy(RoleWorker),
		row("USERS_ALLOWED_ORIGINS", "", origins(&s.UsersOrigins),
			"origins of the web pages that may call /me/ with a user's token; * allows all").readBy(RoleAPI),
		row("USERS_TOKEN_KEYS", "", encryptionKeys(&s.UsersTokenKeys),
			"keys for users' tokens, so that a stolen backup cannot forge them; the first signs, and all are accepted").asSecret().readBy(RoleAPI),
		row("USERS_SHOW_KEYS", "false", boolean(&s.UsersShowKeys),
			"let /me/ show the keys and groups of inbox items, and select items by them").readBy(RoleAPI),
	)
}

// origins accepts a trailing slash and capitals, which a browser's Origin header never has.
func origins(into *[]string) value {
	const maxOrigins = 100

	return value{
		form: "https://app.example.com,…",
		read: func(given string) error {
			var all []string
			for entry := range strings.SplitSeq(strings.ToLower(given), ",") {
				origin, ok := parseOrigin(strings.TrimSpace(entry))
				if !ok || len(all) == maxOrigins {
					return errors.New("must be * or up to 100 comma-separated origins without a path, such as https://app.example.com")
				}
				all = append(all, origin)
			}

			*into = all
			return nil
		},
		show: func() string { return joinCommas(*into) },
	}
}

func parseOrigin(text string) (string, bool) {
	if text == "*" {
		return text, true
	}

	origin, err := baseurl.Parse(text)
	if err != nil {
		return "", false
	}

	hasPath := strings.Count(origin, "/") > 2
	return origin, !hasPath
}

// readForUsers reports whether USERS makes a worker read one of the API's settings. It computes the key of a changed address.
func (s Settings) readForUsers(name string) bool { return s.Users && name == "RECIPIENT_FORMS" }

func (c *checker) checkUsers() {
	s := c.settings
	if !s.Users && c.valid("USERS") {
		for _, name := range []string{"USERS_RETENTION_DAYS", "USERS_ALLOWED_ORIGINS", "USERS_SHOW_KEYS", "USERS_TOKEN_KEYS"} {
			if c.given[name] != "" {
				c.warn(name + " is ignored because USERS is not true")
			}
		}
	}

	if s.Users && s.PublicURL == "" && !c.opts.Dev {
		c.warn("USERS is true but PUBLIC_URL is not set, so users get no links to unsubscribe or change their preferences")
	}
}
