package emailapi_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// outcomes returns the provider ID, or the error class and code, of each result.
func outcomes(results []notifyq.DeliveryResult) string {
	var all []string
	for _, r := range results {
		outcome := r.Receipt.ProviderID
		switch {
		case notifyq.IsPermanent(r.Err):
			outcome = "permanent"
		case notifyq.IsAmbiguous(r.Err):
			outcome = "ambiguous"
		case notifyq.IsMisconfigured(r.Err):
			outcome = "misconfigured"
		case r.Err != nil:
			outcome = "retried"
		}
		all = append(all, strings.TrimSuffix(outcome+":"+notifyq.CodeOf(r.Err), ":"))
	}
	return strings.Join(all, " ")
}

func TestBatchResults(t *testing.T) {
	t.Parallel()
	two := response{200, `{"data":[{"id":"b"},{"id":"c"}]}`}
	for name, c := range map[string]struct {
		vendor, first string // first holds extra members of the first email
		responses     []response
		want          string
	}{
		"one rejected":    {"resend", "", []response{{200, `{"data":[{"id":"a"},{"id":"c"}],"errors":[{"index":1}]}`}}, "a permanent:validation_error c"},
		"invalid payload": {"resend", `"cc":7,`, []response{two}, "permanent b c"},
		"missing result":  {"resend", "", []response{two}, "ambiguous ambiguous ambiguous"},
		"bad index":       {"resend", "", []response{{200, `{"errors":[{"index":3}]}`}}, "ambiguous ambiguous ambiguous"},
		"server error":    {"resend", "", []response{{500, ``}}, "ambiguous:500 ambiguous:500 ambiguous:500"},
		"rate limit":      {"resend", "", []response{{429, ``}}, "retried:429 retried:429 retried:429"},
		"account":         {"resend", "", []response{{403, ``}}, "misconfigured:403 misconfigured:403 misconfigured:403"},
		"bisected":        {"resend", "", []response{{422, ``}, {422, ``}, two}, "permanent:422 b c"},
		"single email":    {"resend", "", []response{{422, ``}, {500, ``}, two}, "ambiguous:500 b c"},
		"one bad sender":  {"resend", `"from":"b@shop.test",`, []response{{403, ``}, {403, ``}, two}, "misconfigured:403 b c"},
		"truncated":       {"postmark", "", []response{{200, `[{"MessageID":"a"},`}}, "ambiguous ambiguous ambiguous"},
		"mixed": {
			"postmark", "",
			[]response{{200, `[{"MessageID":"a"},{"ErrorCode":1101},{"ErrorCode":300,"Message":"Invalid 'From' address"}]`}},
			"a permanent:1101 misconfigured:300",
		},
	} {
		f := fake{responses: c.responses}
		p := open(t, c.vendor, &f).(notifyq.BatchProvider)
		require.Equal(t, c.want, outcomes(p.DeliverBatch(t.Context(), []notifyq.Delivery{delivery(c.first), delivery(""), delivery("")})), name)
		require.Len(t, f.calls, len(c.responses), name)
	}
}

func TestResendBatchKeyDependsOnlyOnItsJobs(t *testing.T) {
	t.Parallel()
	f := fake{responses: slices.Repeat([]response{{200, `{"data":[{"id":"a"},{"id":"b"}]}`}}, 3)}
	p := open(t, "resend", &f).(notifyq.BatchProvider)
	a, b := delivery(""), delivery("")
	require.Equal(t, "a b", outcomes(p.DeliverBatch(t.Context(), []notifyq.Delivery{a, b})))
	require.Equal(t, "b a", outcomes(p.DeliverBatch(t.Context(), []notifyq.Delivery{b, a})))
	p.DeliverBatch(t.Context(), []notifyq.Delivery{a, delivery("")})
	require.Equal(t, f.calls[0], f.calls[1])
	require.NotEqual(t, f.calls[0].key, f.calls[2].key)
	require.True(t, p.CanBatch(delivery(`"attachments":[],`)))
	require.False(t, p.CanBatch(delivery(`"attachments":[{"name":"a","content":"aGk="}],`)))
}

func TestPostmarkBatchesTemplatesSeparately(t *testing.T) {
	t.Parallel()
	f := fake{responses: slices.Repeat([]response{{200, `[{"MessageID":"a"},{"MessageID":"b"}]`}}, 2)}
	batch := []notifyq.Delivery{delivery(""), delivery(templated), delivery(""), delivery(templated)}
	require.Equal(t, "a a b b", outcomes(open(t, "postmark", &f).(notifyq.BatchProvider).DeliverBatch(t.Context(), batch)))
	require.ElementsMatch(t, []string{`/email/batch [{"From":"sh`, `/email/batchWithTemplates {"Messages":`},
		[]string{f.calls[0].path + " " + f.calls[0].body[:12], f.calls[1].path + " " + f.calls[1].body[:12]})
}
