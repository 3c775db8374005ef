package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime/quotedprintable"
	"net/mail"
	"strconv"
	"strings"
	"sync"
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
	articles int

	mu         sync.Mutex
	mails      int
	recipients map[string]bool
	links      map[string]bool
	err        error
}

func (s *mailSink) receive(to string, data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mails == 0 {
		s.recipients, s.links = map[string]bool{}, map[string]bool{}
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
	decoded, err := io.ReadAll(quotedprintable.NewReader(m.Body))
	html := string(decoded)
	name := userName(userNumber(to))
	link := strings.Trim(m.Header.Get("List-Unsubscribe"), "<>")
	switch {
	case err != nil:
		return err
	case !strings.HasPrefix(m.Header.Get("Content-Type"), "text/html") || m.Header.Get("Content-Transfer-Encoding") != "quoted-printable":
		return errors.New("is not one part of quoted-printable HTML")
	case m.Header.Get("Subject") != mailSubject+name || !strings.Contains(html, "Hello "+name+","):
		return errors.New("lacks the user's name")
	case !strings.HasPrefix(link, siteURL) || !strings.Contains(html, link) || s.links[link]:
		return errors.New("lacks its own unsubscribe link")
	case strings.Count(html, "<h2>Article ") != s.articles:
		return fmt.Errorf("does not have %d articles", s.articles)
	}
	s.links[link] = true
	return nil
}

func (s *mailSink) verify(want int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mails != want || len(s.recipients) != want {
		return fmt.Errorf("the sink received %d mails for %d users, want %d", s.mails, len(s.recipients), want)
	}
	return s.err
}
