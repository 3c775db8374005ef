package mailpreview

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/html"

	"github.com/notifyq/notifyq/message"
)

func TestFrameIsSandboxed(t *testing.T) {
	t.Parallel()
	m, err := Parse([]byte(`{"subject":"s","cc":["Ann <a@example.test>","b@example.test"],
		"html":"\"></iframe><img src='cid:logo'><a href='https://example.test/?a&amp;b'>Pay</a><a href='javascript:x'>",
		"attachments":[{"name":"logo.png","type":"image/png","contentId":"logo","content":"aGk="}]}`))
	require.NoError(t, err)
	require.Equal(t, "Ann <a@example.test>, b@example.test", m.Cc)
	require.Equal(t, []string{"https://example.test/?a&b"}, m.Links())
	z := html.NewTokenizer(strings.NewReader(string(m.Frame())))
	z.Next()
	require.Subset(t, z.Token().Attr, []html.Attribute{
		{Key: "sandbox"}, {Key: "srcdoc", Val: prologue + `&#34;&gt;<img src="data:image/png;base64,aGk="><a>Pay</a><a>`},
	})
	require.Empty(t, Mail{Text: "t"}.Frame())
}

func TestAllowFrameKeepsScriptPolicy(t *testing.T) {
	t.Parallel()
	h := http.Header{"Content-Security-Policy": {"script-src 'self'; style-src 'self'; img-src 'self'"}}
	AllowFrame(h)
	require.Equal(t, "script-src 'self'; style-src 'unsafe-inline' 'self'; img-src data: 'self'", h.Get("Content-Security-Policy"))
}

func TestRepeatedImageIsBounded(t *testing.T) {
	t.Parallel()
	body := strings.Repeat(`<img src="cid:a">`, 100)
	inlined := inlineImages(body, []message.Attachment{{ContentID: "a", Type: "image/png", Content: make([]byte, 1<<20)}})
	require.LessOrEqual(t, len(inlined), len(body)+maxImageBytes)
}

func FuzzFilter(f *testing.F) {
	for body, want := range map[string]string{
		`<title>t</title><P style="color:red" onclick=x>a &lt; b</P>`:    `<p style="color:red">a &lt; b</p>`,
		`<style>p>b{font-family:"A"}</style>`:                            `<style>p>b{font-family:"A"}</style>`,
		`<script>x</script><iframe src=x></iframe><!--[if mso]>x-->`:     ``,
		`<meta http-equiv=refresh content=0><link rel=preconnect><base>`: ``,
		`<img src="https://example.test/p" srcset="x 2x" alt=Logo>`:      `<img alt="Logo">`,
		`<form action=x><a href=x ping=x>a</a></form>`:                   `<a>a</a>`,
		`<svg><style><link></style></svg>`:                               `<style>\3c link></style>`,
	} {
		require.Equal(f, want, filterHTML(body))
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		document, err := html.Parse(strings.NewReader(filterHTML(body)))
		if err != nil {
			t.Skip("nested too deeply")
		}
		for n := range document.Descendants() {
			if n.Type == html.ElementNode && n.Data != "head" {
				require.Contains(t, allowedElements, n.Data)
			}
			for _, a := range n.Attr {
				require.False(t, isForbiddenAttribute(a), a.Key)
			}
		}
	})
}
