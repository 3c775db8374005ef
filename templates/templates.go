package templates

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/wire/content"
)

const (
	// reloadEvery keeps a large batch from reading the files once for each job.
	reloadEvery = 250 * time.Millisecond
	// logEvery keeps a campaign that cannot be rendered from flooding the log.
	logEvery  = time.Minute
	maxLogged = 1000
	// maxWarnings leaves room for the provider's in a job's warning.
	maxWarnings = 3
)

// Config configures a [Set].
type Config struct {
	// FS has a directory for each template, and the layouts. It is required. Use fs.Sub to remove an embed.FS's prefix.
	FS fs.FS

	// Locale is the default language, and English if it is empty. It is tried after a job's own locale. It is also the language
	// of the files that name no locale.
	Locale string

	// URLSchemes lists the schemes, such as "shop", that a variable may give a link in HTML. These are always allowed: http,
	// https, mailto, tel, sms, cid and webcal.
	URLSchemes []string

	// Funcs adds functions, as in text/template. Their results must depend only on their arguments.
	Funcs map[string]any

	// Brand returns a tenant's brand, for example from the application's own tables. The tenant is empty for a job without one.
	// If Brand is nil or returns the zero Brand, the file notifyq-brand.json applies.
	//
	// It is called concurrently, for pages, reveals and messages that read .Brand, but never at scheduling. It has one second,
	// and its result is cached for 30 seconds, for up to 10,000 tenants. A failed call is repeated once within that second.
	// If it fails again or times out, the message is sent with a warning, and with the tenant's last brand or an empty one. A failure
	// is cached for one second. While calls keep failing, messages wait only 50 ms. The error's text is not logged.
	Brand func(ctx context.Context, tenant string) (Brand, error)

	// Reload picks up changed files, for development. If a change breaks a file, its jobs are refused or wait, and the other
	// files still render.
	Reload bool

	// Logger reports the jobs that Prepare cannot render. The default is slog.Default.
	Logger *slog.Logger

	hiddenOptions
}

type hiddenOptions = core.Hidden[core.TemplateOptions]

// Set is a set of parsed templates. It is safe for concurrent use.
type Set struct {
	words  // for the unsubscribe and preference pages
	brands // likewise
	hiddenTemplates

	cfg        Config
	shared     sharedPayloads
	brandCache *brand.Cache // nil without Config.Brand

	mu      sync.Mutex
	library *library
	err     error // of the latest reload
	readAt  time.Time
	logged  map[string]time.Time // by error
}

// words keeps the embedded field unexported.
type words = locale.Source

// New parses every file. Its error names the file and line of the first mistake.
func New(cfg Config) (*Set, error) {
	if cfg.FS == nil {
		return nil, &notifyq.InvalidError{Field: "FS", Rule: "is required"}
	}
	if !validLocale.MatchString(cfg.Locale) {
		return nil, &notifyq.InvalidError{Field: "Locale", Rule: localeRule}
	}

	if err := checkSchemes(cfg.URLSchemes); err != nil {
		return nil, err
	}

	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}

	s := &Set{cfg: cfg, brandCache: newBrandCache(cfg)}
	core.Of(s).set = s
	s.words = locale.NewSource(s.currentCatalogue)
	s.brands = brand.NewSource(s.pageBrand)

	if _, err := s.current(); err != nil {
		return nil, fmt.Errorf("templates: %w", err)
	}
	return s, nil
}

// current returns the parsed files, and first reloads them if that is due. While the directory cannot be read, it returns the
// previous version with the error.
func (s *Set) current() (*library, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	due := s.library == nil || (s.cfg.Reload && time.Since(s.readAt) >= reloadEvery)
	if due {
		s.err = s.reload()
	}
	return s.library, s.err
}

// reload replaces s.library if the files have changed. The caller must hold s.mu.
func (s *Set) reload() error {
	sources := map[string]string{}
	err := readSources(s.cfg.FS, ".", sources)
	s.readAt = time.Now() // a failure also delays the next read
	if err != nil {
		return err
	}
	if s.library != nil && maps.Equal(sources, s.library.sources) {
		return nil
	}

	loaded, err := load(s.cfg, sources)
	if err != nil {
		return err
	}

	refusesMistakes := s.library == nil && !core.Of(&s.cfg).AcceptsBroken
	if refusesMistakes && len(loaded.mistakes) > 0 {
		return loaded.mistakes[0]
	}

	s.library = loaded
	for _, m := range loaded.mistakes {
		s.cfg.Logger.Warn("template.load_warning", "warning", m.text)
	}
	for _, warning := range loaded.warnings {
		s.cfg.Logger.Warn("template.load_warning", "warning", warning)
	}
	return nil
}

func (s *Set) currentCatalogue() (*locale.Catalogue, string) {
	l, _ := s.current() // the previous version will do
	return l.catalogue, l.locale
}

// Attach makes a client refuse a job whose template, file or variable is missing. This covers every channel, fallbacks and
// digest items. Call it before NewClient. The validators in cfg then see rendered payloads, whether they are set before or after.
//
// The client's Reveal method, and thus the console, also renders messages with s.
func (s *Set) Attach(cfg *notifyq.ClientConfig) {
	stages := core.Of(cfg)
	stages.Render = s.renderValid
	stages.Templates = coreTemplates{set: s}
}

// renderValid returns a payload that check accepts. A lenient job is refused only if it is also invalid with another name and in the
// default language. Otherwise, it fails alone when it is sent.
func (s *Set) renderValid(n notifyq.Notification, check func(json.RawMessage) error, warn func(string)) (json.RawMessage, error) {
	rendered, err := s.render(n, itemOptions{warn: warn}, true)
	if err != nil {
		return nil, asInvalid(err)
	}

	if err := checkPayload(check, rendered); err != nil {
		if other, ok := s.renderLenient(n, check); ok {
			return other, nil
		}
		return nil, err
	}
	return rendered, nil
}

// renderLenient renders a job with an ordinary name and in the default language. It reports false if the job is not lenient,
// or is still invalid.
func (s *Set) renderLenient(n notifyq.Notification, check func(json.RawMessage) error) (json.RawMessage, bool) {
	m, _ := parsePayload(n.Payload) // render has parsed it
	if !m.lenient {
		return nil, false
	}

	data := cmp.Or(string(m.data), "{}")
	reference := members{"name": quote(m.name), "data": []byte(data)}
	n.Payload = content.WithTemplate(m.kept.encode(), reference.encode(), content.User{ID: m.user.ID, Name: "Any Body"})

	rendered, err := s.renderValid(n, check, nil)
	if err != nil {
		return nil, false
	}
	return rendered, true
}

// checkPayload runs a validator, which may be nil. Like the client, it blames the payload unless the error names a field.
func checkPayload(check func(json.RawMessage) error, payload json.RawMessage) error {
	if check == nil {
		return nil
	}

	err := check(payload)
	if known, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return &notifyq.InvalidError{Field: cmp.Or(known.Field, "Payload"), Rule: known.Rule}
	}
	if err != nil {
		return &notifyq.InvalidError{Field: "Payload", Rule: err.Error()}
	}
	return nil
}

// Render returns n's payload as it would be sent without an unsubscribe link. It reads n's Channel, Payload, User, TimeZone,
// Sensitive and Digest, and returns a payload without a template unchanged. It also verifies that the template works with a link, and in
// a digest if n is an item. Every error is a *notifyq.InvalidError, and contains no variable's value.
//
// Results are cached, so a batch of jobs with the same variables is rendered once. Sensitive jobs are not cached.
func (s *Set) Render(n notifyq.Notification) (json.RawMessage, error) {
	rendered, err := s.render(n, itemOptions{}, false)
	if err != nil {
		return nil, asInvalid(err)
	}
	return rendered, nil
}

// itemOptions are what a worker would supply, which an inbox item does not have.
type itemOptions struct {
	policyZone   string
	untranslated bool
	chosen       bool
	checkOnly    bool
	warn         func(string) // gets a likely mistake; it may be nil
}

var errNeverLinked = errors.New("the template prints .UnsubscribeURL, which a job without a category never has; " +
	"set a category, or print the link inside {{with .UnsubscribeURL}}")

// render is Render. For validators, it also refuses a template that prints a link that the job can never have.
func (s *Set) render(n notifyq.Notification, options itemOptions, forValidators bool) (json.RawMessage, error) {
	parsed, isTemplate, err := s.shared.parse(nil, n.Tenant, n.Payload, n.Sensitive)
	if err != nil {
		return nil, err
	}
	if !isTemplate {
		if options.chosen && !canJoin(membersOf(n.Payload), nil, false) {
			return nil, errNotJoined
		}
		return n.Payload, nil
	}

	// A lenient job is one user's part of a notice. Refusing it would keep the notice from the others, so validators get a
	// stand-in if it cannot be rendered.
	result, err := s.checkJob(n, parsed, options)
	if err != nil {
		if forValidators && parsed.lenient {
			return standIn(parsed.kept), nil
		}
		return nil, &content.RenderError{Cause: err}
	}

	if result.tooLong != nil {
		if n.Sensitive || !parsed.lenient {
			return nil, &content.RenderError{Cause: result.tooLong}
		}
		if forValidators {
			return standIn(parsed.kept), nil
		}
	}

	// A kept member can replace the part that prints the link, but a digest does not keep it.
	rendered := result.rendered.with(parsed.kept)
	refusesLink := forValidators && n.Category == "" && !n.Sensitive
	if refusesLink && result.needsLink && (n.Digest != nil || rendered.printsNoLink()) {
		return nil, &content.RenderError{Cause: errNeverLinked}
	}

	if options.chosen && !canJoin(rendered, parsed.kept, result.listsItems) {
		return nil, &content.RenderError{Cause: errNotJoined}
	}

	if result.warning != "" && options.warn != nil && !parsed.kept.hasAny("html") {
		options.warn(result.warning)
	}

	if options.checkOnly {
		return nil, nil
	}
	return rendered.payload(), nil
}

// checkJob is library.checkNotification with the current files.
func (s *Set) checkJob(n notifyq.Notification, m parsedPayload, options itemOptions) (checkResult, error) {
	l, err := s.current()
	if err != nil {
		return checkResult{}, err
	}
	return l.checkNotification(n, m, options)
}

// standIn lets validators check the rest of a job that is accepted without a valid message.
func standIn(kept members) json.RawMessage {
	m := members{"subject": quote("-")}
	if kept["body"] == nil { // an alias of text
		m["text"] = quote("-")
	}
	return m.with(kept).payload()
}

// Prepare is a WorkerConfig.Prepare hook. It renders templated payloads and digests, and leaves other jobs unchanged. If it
// cannot render a translation, it uses the default language. If that fails too, it logs the reason and returns an error that
// keeps the job pending without using an attempt. For a digest, that error makes the worker send the items that do render, so
// a hook that calls Prepare must return or wrap it.
func (s *Set) Prepare(ctx context.Context, d *notifyq.Delivery) error {
	result, err := s.prepare(ctx, d, content.MemoryOf(ctx), job{
		unread:      content.Unread(ctx),
		policyZone:  func() string { return content.PolicyZone(ctx) },
		chosenTitle: chosenTitleOf(ctx, d),
		userLocale:  content.LocaleOf(ctx),
	})
	if split, ok := errors.AsType[*content.SplitError](err); ok && errors.Is(split.Cause, errNotJoined) {
		return err // no template is at fault
	}
	if err != nil {
		if s.shouldLog(err.Error()) {
			s.cfg.Logger.WarnContext(ctx, "template.render_failed", "jobId", d.Key, "channel", d.Channel, "error", err.Error())
		}
		return fmt.Errorf("%w: %w", content.ErrUnrendered, err)
	}

	if result.untranslated != nil && s.shouldLog(result.untranslated.Error()) {
		s.cfg.Logger.WarnContext(ctx, "template.translation_failed",
			"jobId", d.Key,
			"channel", d.Channel,
			"error", result.untranslated.Error(),
		)
	}

	content.SetVersion(ctx, result.version)
	for _, n := range result.notes[:min(len(result.notes), maxWarnings)] {
		content.Warn(ctx, n.text)
	}
	content.SetIncomplete(ctx, result.incomplete)
	return nil
}

func (s *Set) shouldLog(reason string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if time.Since(s.logged[reason]) < logEvery {
		return false
	}

	if s.logged == nil || len(s.logged) >= maxLogged {
		s.logged = map[string]time.Time{}
	}

	s.logged[reason] = time.Now()
	return true
}

// prepareResult describes how a delivery was rendered.
type prepareResult struct {
	notes        []note
	version      string
	usedZone     bool
	usedBrand    bool
	incomplete   []uuid.UUID
	untranslated error // why the default language was used
}

// prepare renders d. start has the inputs that a delivery lacks.
func (s *Set) prepare(ctx context.Context, d *notifyq.Delivery, memory content.Memory, start job) (prepareResult, error) {
	var m *parsedPayload // nil for a digest
	var malformed error
	if !isSummary(d) {
		parsed, isTemplate, err := s.shared.parse(memory, d.Tenant, d.Payload, d.Sensitive)
		if !isTemplate {
			return prepareResult{}, nil
		}
		m = &parsed
		malformed = err
	}

	// An unreadable directory is reported before a malformed payload.
	l, err := s.current()
	if err != nil {
		return prepareResult{}, err
	}
	if malformed != nil {
		return prepareResult{}, malformed
	}

	start.library = l
	start.channel = d.Channel
	start.category = d.Category
	start.fileSite = l.brandFile.For(d.Tenant).URL
	start.userID = d.User
	start.zone = d.TimeZone
	start.link = link(d.UnsubscribeURL)
	start.sensitive = d.Sensitive
	start.unread = sync.OnceValues(start.unread)
	start.findBrand = sync.OnceValues(func() (brand.Brand, string) { return s.brandCache.Get(ctx, d.Tenant, l.brandFile) })

	result, err := start.prepareWithAnyBrand(d, m)

	// A digest that fails as a whole may still be sent in parts.
	if err != nil && m == nil && len(d.Items) > 1 {
		items := splitter{job: start, digest: d}
		if parts := items.parts(); len(parts) > 1 {
			return result, &content.SplitError{Parts: parts, Cause: err}
		}
	}
	return result, err
}

// prepareInAnyLanguage uses the default language if a translation fails. It leaves j unchanged.
func (j *job) prepareInAnyLanguage(d *notifyq.Delivery, m *parsedPayload) (prepareResult, error) {
	fallbackDelivery := *d
	first := *j
	err := first.prepare(d, m)
	result := prepareResult{
		notes:      first.notes,
		version:    versionOf(first.dependencies),
		usedZone:   first.usedZone,
		usedBrand:  first.usedBrand,
		incomplete: first.incomplete,
	}

	// Notify accepts a job whose translation scheduling would refuse, so the default language must also replace that.
	fault := cmp.Or(err, first.refusal())
	if fault == nil || errors.Is(fault, errNotJoined) || isMistake(fault) { // a broken file is about to be repaired
		return result, err
	}

	fallback := *j
	fallback.untranslated = true
	if fallbackErr := fallback.prepare(&fallbackDelivery, m); fallbackErr != nil {
		result.usedBrand = first.usedBrand || fallback.usedBrand
		return result, err
	}
	if err == nil && fallback.refusal() != nil { // the default language is no better
		return result, nil
	}

	d.Payload = fallbackDelivery.Payload
	reason := note{text: "the default language was used, because of " + fault.Error()}
	return prepareResult{
		notes:        append([]note{reason}, fallback.notes...),
		version:      versionOf(fallback.dependencies),
		usedZone:     fallback.usedZone,
		incomplete:   fallback.incomplete,
		untranslated: fault,
	}, nil
}

// prepare renders m into d, or d's items if m is nil. It leaves d unchanged if it fails.
func (j *job) prepare(d *notifyq.Delivery, m *parsedPayload) error {
	if m != nil {
		rendered, err := j.renderSingle(*m, d.FirstAttemptAt)
		if err != nil {
			return err
		}
		return j.setPayload(d, rendered)
	}

	if j.keepsSummary {
		d.Payload = j.translateSummary(d)
		return nil
	}

	rendered, err := j.renderDigest(d.DigestKey, d.Items)
	if err != nil {
		return err
	}
	if rendered == nil { // the default summary remains
		d.Payload = j.translateSummary(d)
		return nil
	}
	return j.setPayload(d, rendered)
}

// setPayload fails if the message needs an unsubscribe link that the job lacks.
func (j *job) setPayload(d *notifyq.Delivery, rendered members) error {
	if j.link != "" { // nothing stands for the link, so attachments need not be searched
		d.Payload = rendered.encode()
		return nil
	}

	if j.usedLink && rendered.printsNoLink() {
		switch {
		case d.Essential, j.linkIsOptional:
		case core.Of(d).HasCC || suppression.HasCC(string(j.channel), rendered.encode()):
			j.addNote(note{text: optout.CCWarning})
		case !d.Sensitive:
			return fmt.Errorf("a template prints .UnsubscribeURL, but the category %q has no unsubscribe links; "+
				"set unsubscribe in its policy, or print the link inside {{with .UnsubscribeURL}}", d.Category)
		}

		// A shared layout's footer must not hold back a password reset.
		rendered = rendered.withoutNoLink()
	}

	d.Payload = rendered.payload()
	return nil
}
