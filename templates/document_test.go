package templates

import (
	htmltemplate "html/template"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const (
	wholeHead = `<!--[if mso]><xml><o:AllowPNG/></xml><![endif]-->
<!--[if !mso]><!--><link href=a><!--<![endif]-->
<!--[if !mso]><!--><link href=b><!--<![endif]-->
<style>p > b { top: 0 }</style>`
	wholeBody = `<!--[if mso]><td><![endif]--><P CLASS=x>&nbsp;{{.Data.a}}<!--[if mso]></td><![endif]-->`
	wholeMail = `<?xml version="1.0"?><!doctype html><html lang="ar" dir="rtl" xmlns:v="urn:v"><head><meta charset="utf-8"><title>{{.Data.a}}</title>
` + wholeHead + `</head><BODY bgcolor=#eee style="margin:0">` + wholeBody + `</BODY></html>`
	wrapperStart = `<table role="presentation" width="100%" border="0" cellpadding="0" cellspacing="0"`
)

func wrappedBody(value string) string {
	return wrapperStart + ` lang="ar" dir="rtl"><tr><td bgcolor=#eee style="margin:0">` + strings.Replace(wholeBody, "{{.Data.a}}", value, 1) + "</td></tr></table>"
}

func TestDigestOfWholeMailsIsOneDocument(t *testing.T) {
	t.Parallel()
	set, err := htmlSet(wholeMail)
	require.NoError(t, err)
	d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: []byte(`{"digest":{}}`)}
	var items []string
	for _, value := range []string{"1", "2", "3"} {
		payload, err := Payload("t", "", map[string]string{"a": value})
		require.NoError(t, err)
		d.Items, items = append(d.Items, notifyq.DigestItem{Payload: payload, ScheduledAt: time.Now()}), append(items, `<div dir="rtl" lang="ar"><h2>s</h2>`+wrappedBody(value)+"</div>")
	}
	require.NoError(t, set.Prepare(t.Context(), &d))
	assert.Equal(t, "<!doctype html>\n"+`<html lang="ar" dir="rtl" xmlns:v="urn:v">`+"\n<head>\n<meta charset=\"utf-8\">\n<title>1</title>\n"+wholeHead+
		"\n</head>\n<body>"+strings.Join(items, "<hr>")+"</body>\n</html>", stringOf(membersOf(d.Payload)["html"]))
}

func TestStyleSheetsStayWithTheirItems(t *testing.T) {
	t.Parallel()
	set, err := htmlSet("")
	require.NoError(t, err)
	const dark = `<html><head><style>p{color:#fff}.pre{display:none}</style></head><body><i class=pre>hidden</i><p>dark</body></html>`
	d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: []byte(`{"digest":{}}`)}
	for _, page := range []string{dark, `<p class=pre>plain</p>`, `<!--[if mso]><STYLE>p{top:0}</STYLE><![endif]--><p>part</p>`, dark} {
		d.Items = append(d.Items, notifyq.DigestItem{Payload: members{"subject": quote("s"), "html": quote(page)}.encode()})
	}
	require.NoError(t, set.Prepare(t.Context(), &d))
	page := stringOf(membersOf(d.Payload)["html"])
	assert.Contains(t, page, "<head>\n<style>.notifyq-0 p{color:#fff}.notifyq-0 .pre{display:none}</style>\n</head>")
	assert.Equal(t, 2, strings.Count(page, `<td class="notifyq-0">`+wrapperStart+"><tr><td><i class=pre>"))
	assert.Contains(t, page, `<h2>s</h2><p class=pre>plain</p><hr>`)
	assert.Contains(t, page, `<td class="notifyq-2"><!--[if mso]><STYLE>.notifyq-2 p{top:0}</STYLE><![endif]--><p>part</p></td>`)
	assert.Equal(t, "s dark s plain s part s dark", strings.Join(strings.Fields(textOf(page)), " "))
}

func TestDigestItemMayEndWithALink(t *testing.T) {
	t.Parallel()
	set, err := htmlSet("")
	require.NoError(t, err)
	item := notifyq.DigestItem{Payload: []byte(`{"subject":"https://a.example/s","text":"https://a.example/t"}`)}
	d := notifyq.Delivery{Channel: notifyq.ChannelEmail, Payload: []byte(`{"digest":{}}`), Items: []notifyq.DigestItem{item, item}}
	require.NoError(t, set.Prepare(t.Context(), &d))
	const one = "https://a.example/s\n\nhttps://a.example/t"
	assert.Equal(t, one+"\n\n---\n\n"+one, stringOf(membersOf(d.Payload)["text"]))
}

func TestScope(t *testing.T) {
	t.Parallel()
	for css, want := range map[string]string{
		"html, BODY,:root{a:b} html > body p,\nbody.x *{a:b}":         ".s, .s,.s{a:b} .s p,\n.s td.x *{a:b}",
		`@import url(a;b);@media (a),(b){a,.body{b:c}}body-text{a:b}`: `@import url(a;b);@media (a),(b){.s a,.s .body{b:c}}.s body-text{a:b}`,
		`<!-- /* it's {a} */a[b="c,;{"],:is(a,b){content:"{"} -->`:    ` .s a[b="c,;{"],.s :is(a,b){content:"{"} `,
		`@font-face{a:b}@keyframes k{from,50%{a:b}to{a:b}}`:           `@font-face{a:b}@keyframes k{from,50%{a:b}to{a:b}}`,
	} {
		assert.Equal(t, want, scopeCSS(css, ".s"))
	}
}

func TestDocumentInALayout(t *testing.T) {
	t.Parallel()
	page, _ := renderHTML(t, wholeMail, "1", `<!DOCTYPE html><html lang="en" xmlns:o="urn:o"><head><title>Shop</title>`+
		`<meta http-equiv="Content-Type" content="text/html"></head><body class="l">{{template "content" .}}<p>Bye</p></body></html>`)
	assert.Equal(t, "<!DOCTYPE html>\n"+`<html lang="en" xmlns:o="urn:o" xmlns:v="urn:v">`+"\n<head>\n<title>Shop</title>\n"+
		`<meta http-equiv="Content-Type" content="text/html">`+"\n"+wholeHead+"\n</head>\n"+`<body class="l">`+wrappedBody("1")+"<p>Bye</p></body>\n</html>", page)
}

func TestOtherNesting(t *testing.T) {
	t.Parallel()
	cell := func(attributes, content string) string {
		return wrapperStart + "><tr><td" + attributes + ">" + content + "</td></tr></table>"
	}
	for page, body := range map[string]string{
		`<html><body id=a>1</body></html><html><body id=b>2</body></html>`: cell(" id=a", "1") + cell(" id=b", "2"),
		`1<html><body>2</html>3<body>4`:                                    "1" + cell("", "2") + "3" + cell("", "4"),
		`<div><!DOCTYPE html><p>1</div>`:                                   "<div><p>1</div>",
	} {
		assert.Equal(t, "<!DOCTYPE html>\n<html>\n<head>\n\n</head>\n<body>"+body+"</body>\n</html>", finishHTML(page))
	}
}

func TestPageWithoutNestingIsNotTouched(t *testing.T) {
	t.Parallel()
	for _, page := range []string{
		"", "<p>a<header>", wholeMail, wholeMail + "<img>", "<html><head></head><head><style></style></head><div>a</div><body>",
		`<!-- a --><html><!--[if mso]><body class="mso"><![endif]--><body><a title="<html>"><textarea><body></textarea>`,
	} {
		assert.Equal(t, page, finishHTML(page))
	}
}

func TestTextOf(t *testing.T) {
	t.Parallel()
	for page, want := range map[string]string{
		wholeMail:                                "{{.Data.a}}",
		"<a href=" + noLink + ">Unsubscribe</a>": "Unsubscribe",
		"<table><tr><td><p>Sum</p></td><td><p>4</p></td><td></td></tr><tr><td><p>a<p>b</td><td><p>c</table>": "Sum 4\n\na\n\nb\n\nc",
		"<a href=/a>A</a><a href=/b>B</a>.":                                                                                         "A (/a) B (/b).",
		"<h1>Hi\n  <b>A</b>nn</h1><p>a&amp;b<br>c<p>d":                                                                              "Hi Ann\n\na&b\nc\n\nd",
		`<a href="https://a.example/?a&amp;b"> Open </a>. <a href="x:1">x:1</a> <a href="#top">Top</a>`:                             "Open (https://a.example/?a&b) . x:1 Top",
		`<a href=TOKEN><img alt=Logo></a><a href=/b><img></a><a href="">c</a>`:                                                      "Logo (TOKEN) /b c",
		"<ul><li>a<li><p>b</ul><ol><li>c<li>d</ol>":                                                                                 "- a\n\n- b\n\n1. c\n2. d",
		"<table><tr><th>Tea<td>4</td><tr><td>Sum</td><td>&nbsp;</td><td>4</table>":                                                  "Tea 4\nSum 4",
		`<div style="DISPLAY: none"><div>a</div><a href=x>b</a></div><p hidden>c<p style="opacity:0.5">d`:                           "d",
		`<style>/* x */ .a, p.b{display:none} @media (x){.c{display:none}}</style><i class=a>a</i><p class="x b">b</p><i class=c>c`: "c",
		"a &zwnj;&nbsp;&#847; &shy; می\u200cروم":                                                                                    "a می\u200cروم",
		`<!--[if mso]><a href=x>Go</a><![endif]--><!--[if !mso]><!--><a href=x style="mso-hide:all">Go</a><!--<![endif]-->`:         "Go (x)",
		"<p style=\"white-space:pre-wrap\">a\nb</p>":                                                                                "a\nb",
		strings.Repeat("<div><b>", 20_000) + "deep" + strings.Repeat("</i>", 20_000):                                                "deep",
	} {
		assert.Equal(t, want, textOf(page))
	}
}

func TestTextStatesWhatThePageShows(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{"$19<sup>99</sup>, <sup>$</sup>5 <sup>00</sup>, $7.<sup>50</sup>", "$19.99, $5.00, $7.50"},
		{"19<sup>,99</sup> €; 1.299<sup>99</sup>&nbsp;<b>€</b>; CHF 4<sup>50*</sup>", "19,99 €; 1.299,99 €; CHF 4.50*"},
		{`$19<span style="vertical-align: super">99</span> $19<small>99</small> $19<sub>99</sub>`, "$19.99 $19.99 $19.99"},
		{`<style>.price .c{font-size:50%;vertical-align:top}</style><p class=price>$19<i class=c>99</i><p>$19<i class=c>99</i>`, "$19.99\n\n$1999"},
		{`<b style="font-size:12px">$1</b><b style="font-size:9pt">99</b> <b style="font-size:2em">$1</b><b>99</b>`, "$199 $1.99"},
		{"10<sup>3</sup> 10<sup>-12</sup> 2<sup>32</sup> m<sup>2</sup> 2<sup>n</sup> 2<sup>1.5</sup> CO<sub>2</sub> 101<sub>2</sub>", "10³ 10⁻¹² 2³² m² 2^n 2^(1.5) CO₂ 101₂"},
		{"1<sup>st</sup> 2<sup>e</sup> M<sup>me</sup> A<sup>®</sup> B<sup>TM</sup> 5<sup>*</sup> 5<sup>[1]</sup>", "1st 2e Mme A® B™ 5* 5[1]"},
		{`$19<sup>1</sup> $19.99<sup>12</sup> $19<sup><a href="#n">12</a></sup> 2030<sup>1, 2</sup> 1<sup>1</sup>/<sub>2</sub>`, "$19¹ $19.99¹² $19¹² 2030¹, ² 1¹/₂"},
		{"<del>Monday</del> Tuesday, <s>$30</s>$20,<strike> a </strike>b", "Tuesday, ~~$30~~$20, ~~a~~ b"},
		{"Was <s>$30</s> $20", "Was ~~$30~~ $20"},
		{"Was <s>$29<sup>99</sup></s><sup>1</sup> now <s>$25<sup>99</sup></s> $19<sup>99</sup>", "Was ~~$29.99~~¹ now ~~$25.99~~ $19.99"},
		{"Was <s>$30</s> now $20. <del>Monday <b>5 May</b></del> is cancelled.", "Was ~~$30~~ now $20. ~~Monday 5 May~~ is cancelled."},
		{"<table><tr><td>Pro<td><s>$30</s></td><td>$5</table>Done: <s>Call Ann</s><br>Next", "Pro ~~$30~~ $5\n\nDone: ~~Call Ann~~\nNext"},
		{"$50 <sup>10% off</sup>, $50 <sup>10 left</sup>, $5<sup>10%</sup>", "$50 10% off, $50 10 left, $5^(10%)"},
		{"In 2024<sup>12</sup> USD 5 billion", "In 2024¹² USD 5 billion"},
		{`<style>.m p{display:none}.m p.on{display:block}</style><div class=m><p>a<p class=on>b<p style="display:block">c</div>`, "b\n\nc"},
		{`<style>.a{display:none!important}.b{opacity:0}</style><p class=a style="display:block">a<p class=b style="display:block">b<p>c`, "c"},
		{`<i style="text-decoration: red line-through">a</i><s style="text-decoration:none">b</s>`, "~~a~~b"},
		{`<style>#a, .p .old{text-decoration-line:line-through}</style><i id=a>a</i><p class=p><i class=old>b</i>c</p><i class=old>d</i>`, "~~a~~\n\n~~b~~c\n\nd"},
		{`<a href=/a><s>a</s></a> <s><a href=/b>b</a></s>, <a href=/c><s>$9</s> $5</a>`, "~~a~~ (/a) ~~b~~, ~~$9~~ $5 (/c)"},
		{`<ol start=4><li>a<li><s>b</s><li>c<li value=0>d<li hidden>e<li>f</ol>`, "4. a\n5. ~~b~~\n6. c\n0. d\n1. f"},
		{`<ol reversed><li>a<ol reversed start=9><li>b<li>c</ol><li>d</ol>`, "2. a\n\n9. b\n8. c\n\n1. d"},
		{`<ol type=a start=27><li>a</ol><ol style="list-style:upper-roman" start=14><li>b</ol><ol style="list-style:none"><li>c</ol>`, "aa. a\n\nXIV. b\n\n- c"},
		{`<b style="display:block">Mar</b>5<b style="margin-left:4px">10</b><b>0</b> <b style="padding:2px">A</b>nn`, "Mar 5 100 Ann"},
		{`<div style="display:flex"><b>2</b><b>30</b></div><button>1</button><button>2</button><fieldset>3</fieldset>4`, "2 30\n1 2\n3\n4"},
		{`<a href="https://a.example">https://a.example</a>is down`, "https://a.example is down"},
	} {
		assert.Equal(t, c[1], textOf(c[0]))
	}
}

func TestAPriceHasTheFilesDecimalSeparator(t *testing.T) {
	t.Parallel()
	source := `{{define "text"}}{{.TextFromHTML}}{{end}}{{define "html"}}19<sup>99</sup> €, $1,299<sup>99</sup>{{end}}`
	set, err := New(Config{Locale: "de", FS: fstest.MapFS{"t/email.tmpl": {Data: []byte(source)}}})
	require.NoError(t, err)
	payload, err := Payload("t", "", nil)
	require.NoError(t, err)
	payload, err = set.Render(notifyq.Notification{Channel: notifyq.ChannelEmail, Payload: payload})
	require.NoError(t, err)
	assert.Equal(t, "19,99 €, $1,299.99", stringOf(membersOf(payload)["text"]))
}

func FuzzDocuments(f *testing.F) {
	f.Add(`<style>.a b{vertical-align:sub}</style><ol reversed type=i class=a><li value=-1>$1 <sup><b>99<a href=x></sup><s><li>€`)
	f.Add("<h2>a</h2>" + wholeMail + wholeMail)
	f.Add(`<body><ol><li><a href=x>a</ol><head><!--[if !mso]><!--><body></html></body><body>`)
	f.Fuzz(func(t *testing.T, page string) {
		textOf(page)
		require.Contains(t, []string{"ltr", "rtl"}, (&job{library: &library{}}).directionOf(item{view: &view{HTML: htmltemplate.HTML(page)}}).dir)
		isolateStyles([]*view{{HTML: htmltemplate.HTML("<style>" + page + "</style>")}, {}})
		if finished := finishHTML(page); finished != page {
			require.False(t, isNested(finished), finished)
		}
	})
}
