package settings

import (
	"errors"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

func userRows(s *Settings) []setting {
	return group(
		groupUsers,
		row("USERS", "false", boolean(&s.Users), "enable users, notices, preferences and inboxes; set it for the API and workers"),
		row("USERS_RETENTION_DAYS", "90", whole(&s.UsersRetentionDays, 1, maxKeepDays),
			"days for which inbox items are kept and repeated notices are recognized").readBy(RoleWorker),
		row("USERS_ALLOWED_ORIGINS", "", origins(&s.UsersOrigins),
			"origins of the web pages that may call /me/ with a user's token; * allows all").readBy(RoleAPI),
		row("USERS_TOKEN_KEYS", "", encryptionKeys(&s.UsersTokenKeys),
			"keys for users' tokens, so that a copy of the database cannot create them; the first signs, and all are accepted").keptSecret().readBy(RoleAPI),
		row("USERS_SHOW_KEYS", "false", boolean(&s.UsersShowKeys),
			"let /me/ show the keys and groups of inbox items, and select items by them").readBy(RoleAPI),
	)
}

// origins accepts a trailing slash and capitals, which a browser's Origin header never has.
func origins(into *[]string) value {
	return value{"https://app.example.com,…", func(given string) error {
		const most = 100
		var all []string
		for origin := range strings.SplitSeq(strings.ToLower(given), ",") {
			var err error
			origin = strings.TrimSpace(origin)
			if origin != "*" {
				origin, err = baseurl.Parse(origin)
			}

			all = append(all, origin)
			if err != nil || strings.Count(origin, "/") > 2 || len(all) > most {
				return errors.New("must be * or up to 100 comma-separated origins without a path, such as https://app.example.com")
			}
		}

		*into = all
		return nil
	}, func() string { return commas(*into) }}
}

// readForUsers reports whether USERS makes a worker read one of the API's settings. It computes the key of a changed address.
func (s Settings) readForUsers(name string) bool { return s.Users && name == "RECIPIENT_FORMS" }

func (c *checker) checkUsers() {
	s := c.s
	if !s.Users && c.whole("USERS") {
		for _, name := range []string{"USERS_RETENTION_DAYS", "USERS_ALLOWED_ORIGINS", "USERS_SHOW_KEYS", "USERS_TOKEN_KEYS"} {
			if c.given[name] != "" {
				s.Warnings = append(s.Warnings, name+" is ignored because USERS is not true")
			}
		}
	}

	if s.Users && s.PublicURL == "" && !c.o.Dev {
		s.Warnings = append(s.Warnings, "USERS is true but PUBLIC_URL is not set, so users get no links to unsubscribe or change their preferences")
	}
}
