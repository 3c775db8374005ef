package mailgun

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
)

// sendInline returns the HTML and the inline files' names that Mailgun receives, and the receipt's warning.
func sendInline(t *testing.T, e message.Email) (html string, names []string, warning string) {
	t.Helper()

	forms := make(chan map[string]string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		forms <- parts(r, body)
	}))
	defer server.Close()

	provider, err := open(server.URL)
	require.NoError(t, err)

	e.Subject = "Hi"
	payload, err := e.Payload()
	require.NoError(t, err)

	receipt, err := provider.Deliver(t.Context(), notifyq.Delivery{Recipient: "ann@example.test", Payload: payload})
	require.NoError(t, err)

	form := <-forms
	for field := range form {
		if words := strings.Fields(field); words[0] == "inline" {
			names = append(names, words[1])
		}
	}

	slices.Sort(names)
	return form["html"], names, receipt.Warning
}

func images(ids ...string) []message.Attachment {
	var files []message.Attachment
	for _, id := range ids {
		files = append(files, message.Attachment{Name: "image.png", Content: []byte("hi"), ContentID: id})
	}
	return files
}

func TestInlineFileHasANameThatFitsItsType(t *testing.T) {
	t.Parallel()

	const gif = "GIF89a"
	for _, c := range []struct{ id, name, mediaType, content, want string }{
		{"logo@shop.example.com", "logo.png", "", "hi", "logo_shop_example_com.png"},
		{"logo@shop.example.com", "logo", "IMAGE/JPEG", "hi", "logo_shop_example_com.jpg"},
		{"logo@shop.example.com", "logo.ico", "image/x-icon", "hi", "logo_shop_example_com.ico"},
		{"logo@shop.example.com", "logo@shop.example.com", "", gif, "logo_shop_example_com.gif"},
		{"logo@shop.example.com", "logo", "", "hi", "logo_shop_example_com"},
		{"logo@shop.zip", "logo.png", "", "hi", "logo_shop_zip.png"},
		{"image001.png@01D5.BA7E", "image001.png", "", "hi", "image001_png_01D5_BA7E.png"},
		{"logo.png", "logo.png", "image/gif", gif, "logo_png.gif"},

		// These are right already.
		{"logo", "logo.png", "", "hi", "logo"},
		{"logo@shop", "logo.png", "", "hi", "logo@shop"},
		{"logo@2x.PNG", "logo.png", "", "hi", "logo@2x.PNG"},
		{"photo.jpeg", "photo.jpg", "", "hi", "photo.jpeg"},
		{"logo.ico", "logo.ico", "image/x-icon", "hi", "logo.ico"},
		{"logo.png", "logo", "", "hi", "logo.png"},
	} {
		file := message.Attachment{Name: c.name, Type: c.mediaType, Content: []byte(c.content), ContentID: c.id}
		html, names, warning := sendInline(t, message.Email{HTML: `<img src="cid:` + c.id + `">`, Attachments: []message.Attachment{file}})
		require.Equal(t, []string{c.want}, names, c)
		require.Equal(t, `<img src="cid:`+c.want+`">`, html, c)
		require.Empty(t, warning, c)
	}
}

func TestEveryFormOfReferenceFollowsTheName(t *testing.T) {
	t.Parallel()

	for given, want := range map[string]string{
		`<img src=cid:a@x.com alt=a><img src = ' cid:a@x.com'>`:    `<img src=cid:a_x_com.png alt=a><img src = ' cid:a_x_com.png'>`,
		`<img src="cid:a%40x%2Ecom"><img src="cid:a&#64;x.com">`:   `<img src="cid:a_x_com.png"><img src="cid:a_x_com.png">`,
		`<img src="CID:A@X.com">`:                                  `<img src="CID:a_x_com.png">`,
		`<img srcset="cid:a@x.com 1x, cid:a@x.com 2x">`:            `<img srcset="cid:a_x_com.png 1x, cid:a_x_com.png 2x">`,
		`<style>p{background:url(cid:a@x.com)}</style>`:            `<style>p{background:url(cid:a_x_com.png)}</style>`,
		`<p style="background:url(&#39;cid:a@x.com&#39;)">`:        `<p style="background:url(&#39;cid:a_x_com.png&#39;)">`,
		`<p>Write to a@x.com about cid:a@x.com <img src="cid:%z">`: `<p>Write to a@x.com about cid:a@x.com <img src="cid:%z">`,
		`<img src="cid:a@x.com.au"><img src="cid:a@x.co">`:         `<img src="cid:a@x.com.au"><img src="cid:a@x.co">`,
	} {
		html, _, _ := sendInline(t, message.Email{HTML: given, Attachments: images("a@x.com")})
		require.Equal(t, want, html)
	}
}

func TestRenamedFilesStayDistinct(t *testing.T) {
	t.Parallel()

	ids := []string{"a@x.com", "A@x.com", "a.x.com", "a@x.com.au", "a_x_com.png", "a"}
	want := []string{"a_x_com-2.png", "A_x_com-3.png", "a_x_com-4.png", "a_x_com_au.png", "a_x_com.png", "a"}
	page := func(ids []string) string { return `<img src="cid:` + strings.Join(ids, `"><img src="cid:`) + `">` }

	html, names, _ := sendInline(t, message.Email{HTML: page(ids), Attachments: images(ids...)})
	require.Equal(t, page(want), html)
	require.ElementsMatch(t, want, names)

	// The request is built again after a refused cc address.
	m := email.Message{Email: message.Email{HTML: page(ids), Attachments: images(ids...)}}
	renameInlineFiles(&m)
	renameInlineFiles(&m)
	require.Equal(t, page(want), m.HTML)
	require.Equal(t, images(want...), m.Attachments)
}

func TestIDThatAStoredTemplateUsesStaysWithAWarning(t *testing.T) {
	t.Parallel()

	_, names, warning := sendInline(t, message.Email{Template: &message.Template{ID: "welcome"}, Attachments: images("logo", "a@x.com")})
	require.Equal(t, []string{"a@x.com", "logo"}, names)
	require.Contains(t, warning, "attachments[1].contentId is the file's name at Mailgun")
	require.NotContains(t, warning, "attachments[0]")
}

func FuzzRenameInlineFiles(f *testing.F) {
	f.Add(`<img src="cid:logo%40shop.example.com"><p style="background:url(CID:a.exe)">`, "logo@shop.example.com", "a.exe", "image/png")
	f.Fuzz(func(t *testing.T, page, first, second, mediaType string) {
		m := new(email.Message)
		m.HTML = page
		m.Attachments = []message.Attachment{{ContentID: first, Type: mediaType}, {ContentID: second, Type: "image/png"}}

		renameInlineFiles(m)
		if first != second {
			require.NotEqual(t, m.Attachments[0].ContentID, m.Attachments[1].ContentID)
		}
		if !strings.Contains(strings.ToLower(page), "cid:") {
			require.Equal(t, page, m.HTML)
		}
	})
}
