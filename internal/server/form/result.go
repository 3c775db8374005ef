package form

import (
	"crypto/rand"
	"encoding/base64"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq/internal/server/scheme"
)

const (
	// resultParam names the cookie that holds a result, so another tab cannot take it. The text is not in the URL, where a reload
	// would repeat it and a crafted link could set it.
	resultParam  = "done"
	resultCookie = "form_result_"
	idLength     = 8

	maxAgeSeconds = 60
	// maxResultBytes keeps the encoded cookie under the 4,096 bytes that browsers accept.
	maxResultBytes = 2800

	separator = "\x00"
)

// Result is the outcome of a form. It travels in a cookie, so it must hold nothing personal or secret.
type Result struct {
	Text      string // a message, or its key in a catalogue
	Warning   string
	Unchanged bool // the form changed nothing
}

// Redirect answers a successful POST. The page at location gets the result from [TakeResult]. A relative location stays relative,
// so it works under any path prefix.
func Redirect(w http.ResponseWriter, r *http.Request, location string, result Result) {
	id := rand.Text()[:idLength]
	setCookie(w, r, id, result.encode(), maxAgeSeconds)

	sign := "?"
	if strings.Contains(location, "?") {
		sign = "&"
	}

	w.Header().Set("Location", location+sign+resultParam+"="+id)
	w.WriteHeader(http.StatusSeeOther)
}

// FollowsRedirect reports whether r is for a page to which [Redirect] led, now or earlier.
func FollowsRedirect(r *http.Request) bool { return r.URL.Query().Has(resultParam) }

// TakeResult returns the result of the form that led to this page, once. Call it before the response's header is written.
// It returns the zero value after a reload, and if the browser refuses cookies.
func TakeResult(w http.ResponseWriter, r *http.Request) Result {
	id := r.URL.Query().Get(resultParam)
	cookie, err := r.Cookie(resultCookie + id)
	if err != nil {
		return Result{}
	}

	setCookie(w, r, id, "", -1)
	return decode(cookie.Value)
}

func setCookie(w http.ResponseWriter, r *http.Request, id, value string, maxAge int) {
	http.SetCookie(w, &http.Cookie{
		Name:     resultCookie + id,
		Value:    value,
		Path:     "/",
		MaxAge:   maxAge,
		HttpOnly: true,
		Secure:   scheme.IsHTTPS(r),
		SameSite: http.SameSiteLaxMode,
	})
}

// encode puts the warning last, because it is the only part that can be too long.
func (r Result) encode() string {
	var unchanged string
	if r.Unchanged {
		unchanged = "1"
	}

	text := unchanged + separator + r.Text + separator + r.Warning
	if len(text) > maxResultBytes {
		text = strings.ToValidUTF8(text[:maxResultBytes], "") + "…"
	}
	return base64.RawURLEncoding.EncodeToString([]byte(text))
}

func decode(value string) Result {
	data, err := base64.RawURLEncoding.DecodeString(value)
	if err != nil {
		return Result{}
	}

	unchanged, rest, _ := strings.Cut(string(data), separator)
	text, warning, _ := strings.Cut(rest, separator)
	return Result{Text: text, Warning: warning, Unchanged: unchanged != ""}
}
