package linkpage

import (
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"
	"time"
)

// The values of the pages' buttons.
const (
	Unsubscribe = "unsubscribe"
	Undo        = "undo"
	Save        = "save"
)

// Form is the body of a POST to a link. The zero value stands for a request with another method.
type Form struct{ url.Values }

// NewForm accepts any body, because mail clients encode a one-click request in several ways.
func NewForm(r *http.Request, body []byte) Form {
	switch {
	case r.Method != http.MethodPost:
		return Form{}
	case len(body) == 0 && r.PostForm != nil: // middleware has consumed the form
		return Form{r.PostForm}
	}

	values, _ := url.ParseQuery(string(body)) // it refuses more than 10,000 fields before it allocates them
	return Form{values}
}

// Action returns the button that was pressed.
func (f Form) Action() string { return f.Get("action") }

// IsOwn reports whether f comes from one of the pages, which have the template "own". Only such a form says what it showed,
// and only such a form is answered with a redirect.
func (f Form) IsOwn() bool { return f.Get("was") == "shown" }

// IsOneClick reports whether f comes from a mail client, so that nobody sees the response.
func (f Form) IsOneClick() bool { return f.Values != nil && f.Action() == "" }

// OptOutField holds the time of the latest opt-out that a form showed for a subject. An opt-in is stale if there is a later one.
// A checkbox alone cannot tell, because it looks the same after an undo and another opt-out.
const OptOutField = "was.optout"

// OptOutValue returns the value of an [OptOutField], or "" if there was no opt-out.
func OptOutValue(subject string, at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return strconv.FormatInt(at.UnixMicro(), 10) + " " + subject
}

// OptOuts returns the times in the form's [OptOutField] by their subjects.
func (f Form) OptOuts() map[string]time.Time {
	shown := map[string]time.Time{}
	for _, value := range f.Values[OptOutField] {
		number, subject, _ := strings.Cut(value, " ")
		micros, err := strconv.ParseInt(number, 10, 64)
		if err == nil && micros > 0 {
			shown[subject] = time.UnixMicro(micros)
		}
	}
	return shown
}

// Token returns the last segment of a link's path. It ignores a trailing slash, and the punctuation that links in plain text pick up.
func Token(link string) string { return path.Base(strings.TrimRight(link, "/.,;:!)]> ")) }
