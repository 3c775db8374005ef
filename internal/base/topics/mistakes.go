package topics

import (
	"fmt"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

// A topic may contain any character, so these signs avoid names such as App\Events\Paid, Order+Paid and $SYS.up.
var foreignSyntax = lazyregexp.New(strings.Join([]string{
	`^\^|\$$`,                  // anchors
	`\\[._-]|\\[wdS]([+*]|$)`,  // escapes
	`[|?\[{]|^\(.*\)$|\)[+*]`,  // alternatives, classes and groups
	`\.\+|(^|[._/:-])\.\*`,     // any text, unlike our order.*
	`(^|[./])[#>+]([./]|$)|%$`, // the wildcards of RabbitMQ, NATS, MQTT and SQL
}, "|"))

var (
	oneGroup      = lazyregexp.New(`^([^(|]*)\((?:\?:)?([^()]*)\)([^|]*)$`)
	literalPrefix = lazyregexp.New(`^(\\[._-]|[^\\()\[{?+*#>%$])*`)
	dotAsWildcard = lazyregexp.New(`(^|[._/:-])\.$`)
)

// Mistakes describes the patterns that seem to be regular expressions, or to have another system's wildcards.
func (f Filter) Mistakes() []string {
	var mistakes []string
	for _, r := range f.rules {
		if !foreignSyntax.MatchString(r.pattern) {
			continue
		}

		spelling := respell(r.pattern)
		if r.excludes {
			spelling = "-" + strings.ReplaceAll(spelling, ",", ",-")
		}

		const format = "%#q is not read as a regular expression, and the only wildcard is a final *; did you mean %#q?"
		mistakes = append(mistakes, fmt.Sprintf(format, r.pattern, spelling))
	}
	return mistakes
}

// respell returns the nearest list in our syntax. For order\.(paid|eu\..+), that is order.paid,order.eu.*.
func respell(pattern string) string {
	var before, after string
	if parts := oneGroup().FindStringSubmatch(pattern); parts != nil {
		before = parts[1]
		pattern = parts[2]
		after = parts[3]
	}

	var items []string
	for alternative := range strings.SplitSeq(pattern, "|") {
		items = append(items, respellAlternative(before+alternative+after))
	}
	return strings.Join(items, ",")
}

func respellAlternative(pattern string) string {
	pattern, anchored := strings.CutPrefix(pattern, "^")
	literal := literalPrefix().FindString(pattern)
	rest := pattern[len(literal):]

	name := strings.ReplaceAll(literal, `\`, "")
	if rest == "$" || (rest == "" && !anchored) {
		return name
	}
	return dotAsWildcard().ReplaceAllString(name, "$1") + "*"
}
