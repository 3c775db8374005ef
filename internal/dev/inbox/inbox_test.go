package inbox

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func newInbox() *Inbox { return &Inbox{Check: func(notifyq.Delivery) []Refusal { return nil }} }

func add(in *Inbox, channel notifyq.Channel, payload string) (query string) {
	d := notifyq.Delivery{Key: uuid.New(), Channel: channel, Recipient: "<i>ann", Payload: []byte(payload)}
	in.Add(d)
	in.Add(d) // a repeated attempt
	return "id=" + d.Key.String()
}

func get(in *Inbox, query string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	in.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/inbox?"+query, nil))
	return w
}

func TestPageShowsEveryChannelAsText(t *testing.T) {
	t.Parallel()
	in := newInbox()
	require.Contains(t, get(in, "").Body.String(), "The preview has no messages yet")
	for query, want := range map[string]string{
		add(in, notifyq.ChannelEmail, `{"subject":"<i>","html":"<i>Hi"}`):           `<iframe class="mail-preview" sandbox `,
		add(in, notifyq.ChannelEmail, `{"template":{"id":"welcome"}}`):              "cannot be previewed",
		add(in, notifyq.ChannelSMS, `{"text":"<i>123"}`):                            "&lt;i&gt;123</p>",
		add(in, notifyq.ChannelPush, `{"title":"T","body":"<i>","data":{"a":"b"}}`): "<b>T</b>&lt;i&gt;",
		add(in, "CHAT", `17`): "<pre>17</pre>",
		"list":                "Template welcome",
	} {
		body := get(in, query).Body.String()
		require.Contains(t, body, want)
		require.NotContains(t, body, "<i>")
	}
	require.Len(t, in.list(), 5)
}

func TestPageWarnsOfRelativeLinks(t *testing.T) {
	t.Parallel()
	in := newInbox()
	for link, warns := range map[string]bool{"/c/1": true, "https://example.com/c/1": false} {
		query := add(in, notifyq.ChannelEmail, `{"subject":"s","html":"<a href='`+link+`'>Open</a>"}`)
		require.Equal(t, warns, strings.Contains(get(in, query).Body.String(), "Relative links lead nowhere"), link)
	}
}

func TestPageShowsTheJobsWarning(t *testing.T) {
	t.Parallel()
	in := newInbox()
	warned := add(in, notifyq.ChannelSMS, `{"text":"a"}`)
	other := add(in, notifyq.ChannelSMS, `{"text":"b"}`)
	in.Warning = func(_ context.Context, job uuid.UUID) string {
		if warned != "id="+job.String() {
			return ""
		}
		return ".Data.email is not encoded"
	}

	require.Contains(t, get(in, warned).Body.String(), ".Data.email is not encoded")
	require.NotContains(t, get(in, other).Body.String(), "has a warning")
}

func TestAttachmentIsDownloaded(t *testing.T) {
	t.Parallel()
	in := newInbox()
	query := add(in, notifyq.ChannelEmail, `{"subject":"s","text":"t","attachments":[{"name":"ä.html","type":"text/html","content":"aGk="}]}`)
	w := get(in, query+"&attachment=0")
	require.Equal(t, "hi", w.Body.String())
	require.Equal(t, "application/octet-stream", w.Header().Get("Content-Type"))
	require.Equal(t, "attachment; filename*=utf-8''%C3%A4.html", w.Header().Get("Content-Disposition"))
	for _, index := range []string{"1", "-1", "x"} {
		require.Equal(t, http.StatusNotFound, get(in, query+"&attachment="+index).Code)
	}
}

func TestOldMessagesAreDropped(t *testing.T) {
	t.Parallel()
	in := newInbox()
	first := add(in, notifyq.ChannelSMS, `1`)
	for range maxMessages {
		add(in, notifyq.ChannelSMS, `1`)
	}
	require.Len(t, in.list(), maxMessages)
	require.Equal(t, http.StatusNotFound, get(in, first).Code)
	in.Add(notifyq.Delivery{Payload: make([]byte, maxBytes-2)})
	require.Len(t, in.list(), 3)
}
