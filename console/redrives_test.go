package console_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

// choice returns the default redrive form, overridden by name-value pairs.
func choice(pairs ...string) url.Values {
	form := url.Values{"Status": {"FAILED"}, "Channel": {"EMAIL"}, "Since": {""}, "Until": {""}, "PerSecond": {"10"}}
	for i := 0; i < len(pairs); i += 2 {
		form.Set(pairs[i], pairs[i+1])
	}
	return form
}

// started lists all redrives.
func (b *browser) started() []notifyq.Redrive {
	b.t.Helper()
	all, err := b.client.Redrives(b.t.Context())
	require.NoError(b.t, err)
	return all
}

func TestRedriveIsCountedBeforeItIsStarted(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	ids := b.refused("", 3)
	body := b.get("redrives/new?status=FAILED&like=" + ids[0].String())
	require.Contains(t, body, `<option value="FAILED" selected>`)
	require.Contains(t, body, `name="Channel" maxlength="64" autocomplete="off" spellcheck="false" value="EMAIL"`)
	require.Contains(t, body, `name="Error" value="550 5.1.1 &lt;*&gt;: unknown" checked`)
	require.NotContains(t, body, "<button>Redrive")

	const kind = "550 5.1.1 <*>: unknown"
	status, body := b.post("redrives/new", choice("Kind", kind, "Error", kind))
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "<button>Redrive 3 jobs</button>")
	require.Empty(t, b.started())
	for _, none := range []url.Values{choice("Error", "another"), choice("Until", "2020-01-01T00:00"), choice("Channel", "SMS"), choice("Status", "DEAD_LETTERED")} {
		_, body = b.post("redrives/new", none)
		require.Contains(t, body, "No jobs to redrive")
		require.NotContains(t, body, "<button>Redrive ")
	}

	status, body = b.post("redrives", choice("Kind", kind, "Error", kind, "reason", "the <i>mailboxes</i> are back"))
	require.Equal(t, http.StatusOK, status, "which is the page that it leads to")
	require.Contains(t, body, "Redrive of 3 jobs started.")
	require.Contains(t, body, "by ann: “the &lt;i&gt;mailboxes&lt;/i&gt; are back”")
	require.Contains(t, body, "0 of 3 jobs requeued.")
	all := b.started()
	require.Len(t, all, 1)
	require.Equal(t, kind, all[0].Error)
	require.InDelta(t, 10, all[0].PerSecond, 0)
	require.Contains(t, b.get("redrives"), `href="./redrives/`+all[0].ID.String())
}

func TestRedriveIsPausedResumedAndCancelled(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	r, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{PerSecond: 1})
	require.NoError(t, err)
	at := "redrives/" + r.ID.String()
	require.Contains(t, b.get(at), ">running<")
	status, _ := b.post(at+"/pause", nil)
	require.Equal(t, http.StatusBadRequest, status)
	for _, step := range []struct{ do, message string }{{"pause", "Redrive paused."}, {"resume", "Redrive resumed."}, {"cancel", "Redrive cancelled."}} {
		status, body := b.post(at+"/"+step.do, url.Values{"reason": {"to " + step.do}})
		require.Equal(t, http.StatusOK, status)
		require.Contains(t, body, step.message)
		require.Contains(t, body, "by ann: “to "+step.do+"”")
	}
	status, body := b.post(at+"/resume", url.Values{"reason": {"late"}})
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, body, "The redrive has already ended.")
	for _, unknown := range []string{"redrives/" + uuid.NewString(), "redrives/x"} {
		status, body := b.send(http.MethodGet, unknown, nil)
		require.Equal(t, http.StatusNotFound, status)
		require.Contains(t, body, "Redrive not found")
	}
}

func TestRedriveFormShowsFieldErrors(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{RequireReason: true})
	b.refused("", 1)
	for field, c := range map[string]struct{ typed, message string }{
		"Status":    {"SENT", "Select a status"},
		"Channel":   {"e mail", "starting with a letter."},
		"Since":     {"yesterday", "Use the format"},
		"Until":     {"2026-13-01T00:00", "Use the format"},
		"PerSecond": {"NaN", "Enter a number"},
	} {
		for _, path := range []string{"redrives/new", "redrives"} {
			status, body := b.post(path, choice(field, c.typed, "reason", "it is fixed"))
			require.Equal(t, http.StatusBadRequest, status, field)
			require.Contains(t, body, c.message)
			require.NotContains(t, body, "<button>Redrive ")
			if field != "Status" {
				require.Contains(t, body, `value="`+c.typed+`" aria-invalid="true"`)
			}
		}
	}
	status, body := b.post("redrives/new", choice("Since", "2026-12-20T10:00", "Until", "2026-12-20T09:00:30"))
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, body, "must be after the start time")
	status, body = b.post("redrives", choice("reason", " "))
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, body, "A reason is required.")
	require.Contains(t, body, "<button>Redrive 1 job</button>", "it is still there to be pressed")
	require.Empty(t, b.started())
}

func TestTenantRedrivesOnlyItsOwnJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: of("acme")})
	others := b.refused("", 2)
	own := b.refused("acme", 1)
	status, _ := b.send(http.MethodGet, "redrives/new?like="+others[0].String(), nil)
	require.Equal(t, http.StatusNotFound, status)
	require.Contains(t, b.get("redrives/new?like="+own[0].String()), "unknown")
	_, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{})
	require.NoError(t, err)
	require.Contains(t, b.get("redrives"), "No redrives found.")
	_, body := b.post("redrives/new", choice())
	require.Contains(t, body, "<button>Redrive 1 job</button>")
	_, body = b.post("redrives", choice())
	require.Contains(t, body, "Redrive of 1 job started.")
}
