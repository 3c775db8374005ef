package httpapi

import (
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

const (
	MaxBatchBytes = maxBatchBytes
	MaxEnabled    = maxRedrivenOnEnable
	TimeRule      = spelling.TimeRule
)

// OperatorAction describes a route that changes state on an operator's behalf.
type OperatorAction struct {
	Method, Path         string
	HasBody, TakesReason bool
}

func OperatorActions() (actions []OperatorAction) {
	for _, e := range newAPI(Config{Client: new(notifyq.Client)}).routes() {
		if isOperatorAction(&e) {
			actions = append(actions, OperatorAction{e.Op.Method, e.Op.Path, e.Body != nil, takesReason(&e)})
		}
	}
	return actions
}

// Body is a valid notification with members changed: a value of raw JSON, or nothing to leave it out.
func Body(changes ...string) string {
	members := map[string]string{
		"idempotencyKey": `"k"`, "recipient": `"u@example.test"`, "channel": `"EMAIL"`, "payload": `{"t":1}`,
	}
	order := []string{"idempotencyKey", "recipient", "channel", "payload"}
	for pair := range slices.Chunk(changes, 2) {
		if _, known := members[pair[0]]; !known {
			order = append(order, pair[0])
		}
		members[pair[0]] = pair[1]
	}
	var parts []string
	for _, name := range order {
		if members[name] != "" {
			parts = append(parts, `"`+name+`":`+members[name])
		}
	}
	return "{" + strings.Join(parts, ",") + "}"
}
