package scenarios

import (
	"context"
	"fmt"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// sharedContent returns the text that a request shares with others of its tenant, or "". It depends on the key, so it takes no
// random number from the generator. A digest item cannot refer to content.
func sharedContent(s step) string {
	key := s.text("key")
	if s.verb != "send" || s.has("digest") || key[len(key)-1]%3 == 0 {
		return ""
	}
	return fmt.Sprintf("content %d of tenant %s", key[len(key)-1]%3, s.text("tenant"))
}

func (r *runner) withSharedContent(ctx context.Context, s step, payload []byte) ([]byte, error) {
	text := sharedContent(s)
	if text == "" {
		return payload, nil
	}
	id, err := r.client(s).StoreContent(ctx, text)
	return strictjson.WithMember(payload, "shared", fmt.Appendf(nil, `{"$contentRef":%q}`, id)), err
}

func (c *call) hasSharedContent() bool { return c.messages[0].Shared != "" }

// sharesVariables reports whether a request's variables are long enough to be shared. It too depends only on the key.
func sharesVariables(s step) bool {
	key := s.text("key")
	return s.verb == "notify" && !s.has("plain") && key[len(key)-1]%3 != 0
}

func (c *call) hasSharedVariables() bool {
	return sharesVariables(c.job.requests[0].step) && c.messages[0].HTML != "" && !c.Sensitive && !c.job.has("digest")
}
