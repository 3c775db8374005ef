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

// Mistakes describes the patterns that seem to be regular expressions, or to have another system's wildcards.
func (f Filter) Mistakes() []string {
	var mistakes []string
	for _, r := range f.rules {
		if foreignSyntax.MatchString(r.pattern) {
			mistakes = append(mistakes, fmt.Sprintf("%#q is not read as a regular expression, and the only wildcard is a final *", r.pattern))
		}
	}
	return mistakes
}
