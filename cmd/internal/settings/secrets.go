package settings

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/keyring"
	secrets "github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/secretfile"
)

// fileSuffix forms the name of the variable that gives a secret's file.
const fileSuffix = "_FILE"

// readFile supplies a secret setting from its _FILE variable, if that is set. It returns false if the file is unusable.
func (c *checker) readFile(name string) bool {
	path := c.given[name+fileSuffix]
	if path == "" {
		return true
	}

	// Setting both is not an error, because entrypoint scripts often export the file's contents.
	if c.given[name] != "" {
		c.warn(c.envName(name) + fileSuffix + " is ignored because " + c.envName(name) + " is set")
		return true
	}

	text, err := secretfile.Read(secrets.Clean(path))
	if err != nil {
		c.addProblem(name+fileSuffix, err.Error())
		c.given[name] = path // so that it is not also reported as missing
		c.invalid[name] = true
		return false
	}

	c.given[name] = text
	return true
}

// rereadableFile returns the path of the file that supplies a setting, or "" if there is none. It also returns "" for a pipe,
// because opening that again could block forever.
func rereadableFile(given map[string]string, name string) string {
	if given[name] != "" {
		return ""
	}

	path := secrets.Clean(given[name+fileSuffix])
	info, err := os.Stat(path)
	if err != nil {
		return "" // readFile reports it
	}
	if !info.Mode().IsRegular() {
		return ""
	}
	return path
}

var (
	lineBreak = regexp.MustCompile(`[\s,]*[\r\n][\s,]*`)

	// A comment needs a space after its #, because a key, a tenant or a recipient may start with one.
	commentLine = regexp.MustCompile(`(?m)^[ \t]*#+([ \t].*)?\r?$`)
	// likeComment matches a # that starts a word.
	likeComment = regexp.MustCompile(`(^|\s)#`)
	// entryLikeComment matches a line that starts with # and is no comment.
	entryLikeComment = regexp.MustCompile(`(?m)^[ \t]*#+[^#\s]`)
)

const commentRule = "a comment must be a line of its own, with a space after the #"

// joinLines converts a list with one entry per line to a comma-separated list, without its comments.
func joinLines(text string) string {
	if strings.Contains(text, "\n") && commentLine.MatchString(text) {
		text = strings.TrimSpace(commentLine.ReplaceAllString(text, ""))
	}
	return lineBreak.ReplaceAllString(text, ",")
}

// withCommentRule extends the rule that text has broken, if a comment may be the cause.
func withCommentRule(rule, text string) string {
	if !likeComment.MatchString(text) {
		return rule
	}
	if strings.TrimSpace(commentLine.ReplaceAllString(text, "")) == "" {
		return rule + "; it has only comments"
	}
	return rule + "; only a list can have comments, and " + commentRule
}

// checkComments reports the entries that were probably meant to be commented out. They stay in effect, with the # in their name.
func (c *checker) checkComments() {
	const text = "has an entry that starts with # and is in use; " + commentRule

	if keys := c.given["API_KEYS"]; c.valid("API_KEYS") && strings.Contains(keys, "\n") && entryLikeComment.MatchString(keys) {
		c.addProblem("API_KEYS", text) // a revoked key would still work, with the # in front
	}

	for _, channel := range c.settings.Channels {
		tenants := slices.Collect(maps.Keys(c.settings.Own[channel].Tenants))
		if !slices.ContainsFunc(tenants, func(tenant string) bool { return strings.HasPrefix(tenant, "#") }) {
			continue
		}

		// The entry may be the cause of a problem, such as its provider's missing settings. Warnings are not shown then.
		name := channelSetting(channel) + tenantsSuffix
		if len(c.problems) > 0 {
			c.addProblem(name, text)
		} else {
			c.warn(name + " " + text)
		}
	}
}

func encryptionKeys(into *[]string) value {
	return value{
		form: "comma-separated keys of 32 random bytes in base64",
		read: func(given string) error {
			keys := strings.Split(joinLines(given), ",")
			if _, err := keyring.Parse(keys); err != nil {
				return err
			}
			*into = keys
			return nil
		},
		show: func() string { return countText(len(*into)) },
	}
}
