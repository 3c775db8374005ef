package e2e_test

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// An API enables recipient normalization while older jobs exist. The worker uses the stored form and needs no setting.
func TestSystemRecipientNormalizationAppliesToNewJobs(t *testing.T) {
	begin(t)
	gateway := newGateway(t)
	s := assemble(t, 1, append(gateway.settings(), "CHANNELS=EMAIL,SMS", "RATE_LIMIT_MAX=1", "RATE_LIMIT_WINDOW_SECONDS=3600")...)
	apart, together := s.as(shop), newCaller(t, s.start("notifyq-api", "RECIPIENT_FORMS=together", "RECIPIENT_COUNTRY=DE").base())
	together.key = shop
	for channel, forms := range map[string][4]string{
		"EMAIL": {"jÖrg@Example.test", "jörg@example.test", "JÖRG@example.test", "jöRG@Example.Test"},
		"SMS":   {"0171 1234567", "+49 171 1234567", "0049 171 1234567", "(0171) 123-4567"},
	} {
		in := `"channel":"` + channel + `"`
		old := apart.ends(apart.schedule(forms[0], in).ID, "SENT")
		again := together.post("/notifications", notification(forms[0], in)).want(http.StatusOK).job()
		require.Equal(t, old.ID, again.ID, "a request from before is known")

		sent := together.ends(together.schedule(forms[1], in).ID, "SENT") // the limit counts earlier jobs under their old recipient form
		held := together.schedule(forms[2], in)
		until(t, "the limit holds "+held.ID, func() bool {
			next := together.job(held.ID).NextAttemptAt
			return next != nil && time.Until(*next) > time.Minute
		})

		var found page
		together.get("/notifications?recipient=" + url.QueryEscape(forms[3])).want(http.StatusOK).into(&found)
		var ids []string
		for _, item := range found.Items {
			ids = append(ids, item.ID)
		}
		require.Equal(t, []string{held.ID, sent.ID, old.ID}, ids)
	}
}
