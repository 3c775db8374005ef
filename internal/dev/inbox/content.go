package inbox

import (
	"cmp"
	"fmt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/mailpreview"
	"github.com/notifyq/notifyq/message"
)

const (
	maxTitleRunes   = 120
	maxPayloadRunes = 20_000
)

// content is a parsed payload. At most one field is set.
type content struct {
	Mail *mailpreview.Mail
	SMS  *message.SMS
	Push *message.Push
}

// parseContent reads the payload in its channel's format. Custom channels are shown as email if the payload is a valid one.
func parseContent(d notifyq.Delivery) content {
	switch d.Channel {
	case notifyq.ChannelSMS:
		return content{SMS: ifValid(message.ParseSMS(d.Payload))}
	case notifyq.ChannelPush:
		return content{Push: ifValid(message.ParsePush(d.Payload))}
	default:
		return content{Mail: ifValid(mailpreview.Parse(d.Payload))}
	}
}

func ifValid[T any](value T, err error) *T {
	if err != nil {
		return nil
	}
	return &value
}

func (c content) title() string {
	title := "Unrecognized payload"
	switch {
	case c.Mail != nil:
		title = cmp.Or(c.Mail.Subject, "Template "+c.Mail.Template)
	case c.SMS != nil:
		title = c.SMS.Text
	case c.Push != nil:
		title = cmp.Or(c.Push.Title, c.Push.Body, "Silent notification")
	}
	return truncate(title, maxTitleRunes)
}

func truncate(text string, runes int) string {
	if short := fmt.Sprintf("%.*s", runes, text); len(short) < len(text) {
		return short + "…"
	}
	return text
}

func fileSize(content []byte) string {
	n := float64(len(content))
	switch {
	case n < 1e3:
		return fmt.Sprintf("%.0f B", n)
	case n < 1e6:
		return fmt.Sprintf("%.1f KB", n/1e3)
	default:
		return fmt.Sprintf("%.1f MB", n/1e6)
	}
}
