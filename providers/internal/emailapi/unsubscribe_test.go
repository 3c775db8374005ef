package emailapi_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestEveryVendorGetsTheUnsubscribeHeaders(t *testing.T) {
	t.Parallel()
	for _, vendor := range vendors {
		for _, members := range []string{"", templated} {
			var f fake
			d := delivery(members)
			d.UnsubscribeURL = "https://shop.test/u/a"
			_, err := open(t, vendor, &f).Deliver(t.Context(), d)
			require.NoError(t, err)
			body := f.calls[0].body
			if vendor == "ses" && members == "" {
				var request struct {
					Content struct{ Raw struct{ Data []byte } }
				}
				require.NoError(t, json.Unmarshal([]byte(body), &request))
				body = string(request.Content.Raw.Data)
			}
			require.Regexp(t, `List-Unsubscribe(\W|Value)+<https://shop.test/u/a>`, body, vendor)
			require.Regexp(t, `List-Unsubscribe-Post(\W|Value)+List-Unsubscribe=One-Click`, body, vendor)
		}
	}
}

func TestBatchHasEachUnsubscribeLinkAndRepeatsExactly(t *testing.T) {
	t.Parallel()
	batch := []notifyq.Delivery{delivery(""), delivery("")}
	batch[0].UnsubscribeURL, batch[1].UnsubscribeURL = "https://shop.test/u/a", "https://shop.test/u/b"
	for _, vendor := range []string{"postmark", "resend"} {
		var f fake
		for range 2 {
			open(t, vendor, &f).(notifyq.BatchProvider).DeliverBatch(t.Context(), batch)
		}
		require.Regexp(t, `(?s)/u/a>.*/u/b>`, f.calls[0].body)
		require.Equal(t, f.calls[0], f.calls[1])
	}
}

// A provider that wraps another can add a cc to a delivery that has a link.
func TestCcReadersNeverGetTheUnsubscribeLink(t *testing.T) {
	t.Parallel()
	const link = "https://shop.test/u/a"
	for members, linked := range map[string]bool{`"cc":"c@x.test",`: false, `"bcc":"c@x.test",`: true, `"cc":"ann@x.test",`: true} {
		var f fake
		d := delivery(members)
		d.UnsubscribeURL = link
		_, err := open(t, "resend", &f).Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Equal(t, linked, strings.Contains(f.calls[0].body, link), members)
	}

	d := delivery(`"cc":"c@x.test","html":"` + link + `",`)
	d.UnsubscribeURL = link
	_, err := open(t, "resend", new(fake)).Deliver(t.Context(), d)
	require.ErrorContains(t, err, "must not be combined with an unsubscribe link")
	require.True(t, notifyq.IsPermanent(err))
}
