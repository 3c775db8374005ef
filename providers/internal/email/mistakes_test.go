package email

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/notifyq/notifyq"
)

func TestAMisspelledMemberIsRefusedAtSchedulingAndWhenDue(t *testing.T) {
	t.Parallel()
	for members, want := range map[string]string{
		`"attachements":[{"name":"a","content":"eA=="}]`: `attachements is unknown; write "attachments"`,
		`"attachments":[],"attachment":{"name":"a"}`:     `attachment is unknown; write "attachments"`,
		`"Html":"<p>canary"`:                             `Html is unknown; write "html"`,
		`"reply-to":"canary@example.com"`:                `reply-to is unknown; write "replyTo"`,
		`"CC":["canary@example.com"]`:                    `CC is unknown; write "cc"`,
	} {
		payload := []byte(`{"subject":"s","text":"t",` + members + `}`)
		err := CheckForSMTP(payload)
		if assert.ErrorIs(t, err, notifyq.ErrInvalid, members) {
			assert.ErrorContains(t, err, want)
			assert.NotContains(t, err.Error(), "canary")
		}

		d := notifyq.Delivery{Recipient: "a@example.test", Payload: payload}
		_, dueErr := PrepareForSMTP(d, Sender{})
		assert.Equal(t, err, dueErr)

		d.Legacy = true
		_, err = PrepareForSMTP(d, Sender{})
		assert.NoError(t, err, members)
	}
}

func TestAnApplicationsOwnMembersAreAccepted(t *testing.T) {
	t.Parallel()
	for _, members := range []string{
		`"orderId":1,"leader":{"id":7},"templateId":2,"date":"today","title":"t","data":{}`,
		`"form":"contact","header":"Welcome","templates":["a"],"texts":2,"Body":"b","Subject":"S"`,
		`"attachements":[],"_attachements":[1],"attachment":true`,
		`"html":"<a href=\"https:\/\/example.com?src=mail\"><a href=\"\">"`,
	} {
		payload := []byte(`{"subject":"s","text":"t",` + members + `}`)
		assert.NoError(t, CheckForSMTP(payload), members)

		_, err := PrepareForSMTP(notifyq.Delivery{Recipient: "a@example.test", Payload: payload}, Sender{})
		assert.NoError(t, err, members)
	}
}

func TestARelativeLinkIsSentWithAWarning(t *testing.T) {
	t.Parallel()
	for html, warns := range map[string]bool{
		`"<a href=\"/canary\">"`:                               true,
		`"<a href=\"www.canary.example\">"`:                    true,
		`"<a href=\"README.md\">"`:                             true,
		`"<img\nsrc='canary.png'>"`:                            true,
		`"\u003ca href\u003d\u0022\/canary\u0022\u003e"`:       true,
		`"<!--[if mso]><v:rect href=\"/canary\"><![endif]-->"`: true,
		`"<a href=\"https://example.com/canary\">"`:            false,
	} {
		payload := []byte(`{"subject":"s","html":` + html + `}`)
		assert.NoError(t, CheckForSMTP(payload), html)

		m, err := PrepareForSMTP(notifyq.Delivery{Recipient: "a@example.test", Payload: payload}, Sender{})
		assert.NoError(t, err, html)
		assert.Equal(t, warns, strings.Contains(m.Warning, "html has a relative link"), html)
		assert.NotContains(t, m.Warning, "canary")
	}
}
