package main

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"mime/quotedprintable"
	"net/mail"
	"net/textproto"
	"strconv"
	"strings"
	"sync"

	"github.com/notifyq/notifyq/users"
)

const (
	siteURL     = "https://example.test"
	mailSubject = "News for " // followed by the user's name
)

func userID(i int) string      { return "u" + strconv.Itoa(i) }
func userName(i int) string    { return "Reader " + strconv.Itoa(i) }
func userAddress(i int) string { return "user" + strconv.Itoa(i) + "@example.test" }

// userNumber is the inverse of userAddress.
func userNumber(address string) int {
	number, _, _ := strings.Cut(strings.TrimPrefix(address, "user"), "@")
	i, _ := strconv.Atoi(number)
	return i
}

// mailHTML returns the 5 KB template that both contenders render.
func mailHTML() string {
	return "<html><body>\n<h1>Hello {{.User.Name}},</h1>\n" +
		strings.Repeat(`<p style="margin:0 0 16px;color:#333333">`+prose(200)+"</p>\n", 20) +
		"{{range .Data.Articles}}<h2>{{.Title}}</h2>\n<p>{{.Body}}</p>\n{{end}}" +
		`{{with .UnsubscribeURL}}<a href="{{.}}">Unsubscribe</a>{{end}}</body></html>`
}

// mailText returns the template with which River's worker gets the text that notifyq derives from mailHTML.
func mailText() string {
	return "Hello {{.User.Name}},\n\n" + strings.Repeat(prose(200)+"\n\n", 20) +
		"{{range .Data.Articles}}{{.Title}}\n\n{{.Body}}\n\n{{end}}" +
		"{{with .UnsubscribeURL}}Unsubscribe ({{.}}){{end}}"
}

const pdfName = "news.pdf"

// newPDF returns a different file each time, which cannot be compressed.
func newPDF(size int) []byte {
	pdf := make([]byte, size)
	_, _ = rand.Read(pdf[copy(pdf, "%PDF-1.7\n"):])
	return pdf
}

func prose(size int) string {
	const sentence = "The shop has new products this week, and we think that you'll like some of them. "
	return strings.Repeat(sentence, size/len(sentence)+1)[:size]
}

// variables are the same for all users of a notice.
type variables struct {
	Edition  string
	Articles []article
}

type article struct{ Title, Body string }

func newVariables(edition string, t task) variables {
	v := variables{edition, make([]article, t.Articles)}
	for i := range v.Articles {
		title := fmt.Sprint("Article ", i)
		v.Articles[i] = article{title, prose(t.ArticleBytes - len(title))}
	}
	return v
}

// mailsScheduled is the figure in which a task tells the sink how many mails to expect.
const mailsScheduled = "mails scheduled"

// mailSink checks that each user gets one mail. It reads the content of one mail in 50.
type mailSink struct {
	articles  int
	pdfBytes  int
	text      bool // is derived from the HTML
	sensitive bool // the mail has no unsubscribe link

	mu         sync.Mutex
	mails      int
	recipients map[string]bool
	links      map[string]bool
	err        error
}

func newMailSink(t task) *mailSink {
	var n users.Notice
	apply(featureOf(t).notice, &n)
	return &mailSink{articles: t.Articles, pdfBytes: t.PDFBytes, text: t.Feature == textFeature, sensitive: n.Sensitive}
}

func (s *mailSink) receive(to string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.mails == 0 {
		s.recipients = map[string]bool{}
		s.links = map[string]bool{}
	}

	if s.mails%50 == 0 && s.err == nil {
		if err := s.checkContent(to, data); err != nil {
			s.err = fmt.Errorf("the mail to %s: %w", to, err)
		}
	}

	s.mails++
	s.recipients[to] = true
}

func (s *mailSink) checkContent(to string, data []byte) error {
	m, err := mail.ReadMessage(bytes.NewReader(data))
	if err != nil {
		return err
	}

	parts := map[string]string{}
	err = readParts(textproto.MIMEHeader(m.Header), m.Body, parts)
	html := parts["text/html"]
	name := userName(userNumber(to))
	link := strings.Trim(m.Header.Get("List-Unsubscribe"), "<>")

	switch {
	case err != nil:
		return err
	case html == "":
		return errors.New("has no quoted-printable HTML")
	case m.Header.Get("Subject") != mailSubject+name || !strings.Contains(html, "Hello "+name+","):
		return errors.New("lacks the user's name")
	case !s.sensitive && (!strings.HasPrefix(link, siteURL) || !strings.Contains(html, link) || s.links[link]):
		return errors.New("lacks its own unsubscribe link")
	case strings.Count(html, "<h2>Article ") != s.articles:
		return fmt.Errorf("does not have %d articles", s.articles)
	case len(parts["application/pdf"]) != s.pdfBytes:
		return fmt.Errorf("does not have a PDF of %d bytes", s.pdfBytes)
	}

	text := parts["text/plain"]
	if s.text && (!strings.HasPrefix(text, "Hello "+name+",") || !strings.Contains(text, link) || strings.Count(text, "Article ") != s.articles) {
		return errors.New("lacks the text of its HTML")
	}

	s.links[link] = true
	return nil
}

// readParts decodes the encoded parts of a MIME entity into found, by media type.
func readParts(header textproto.MIMEHeader, body io.Reader, found map[string]string) error {
	mediaType, parameters, err := mime.ParseMediaType(header.Get("Content-Type"))
	if err != nil {
		return err
	}

	switch header.Get("Content-Transfer-Encoding") {
	case "quoted-printable":
		body = quotedprintable.NewReader(body)
	case "base64":
		body = base64.NewDecoder(base64.StdEncoding, body)
	default:
		return readMultipart(multipart.NewReader(body, parameters["boundary"]), found)
	}

	decoded, err := io.ReadAll(body)
	found[mediaType] = string(decoded)
	return err
}

func readMultipart(parts *multipart.Reader, found map[string]string) error {
	for {
		part, err := parts.NextRawPart()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}

		if err := readParts(part.Header, part, found); err != nil {
			return err
		}
	}
}

func (s *mailSink) verify(want int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mails != want || len(s.recipients) != want {
		return fmt.Errorf("the sink received %d mails for %d users, want %d", s.mails, len(s.recipients), want)
	}
	return s.err
}
