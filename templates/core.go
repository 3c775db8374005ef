package templates

import (
	"context"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
)

type hiddenTemplates = core.Hidden[coreTemplates]

// coreTemplates implements core.Templates. It is what core.Of returns for a Set.
type coreTemplates struct{ set *Set }

var _ core.Templates = coreTemplates{}

// Unwrap is not part of the interface, because package core cannot import this one.
func (t coreTemplates) Unwrap() *Set { return t.set }

func (t coreTemplates) Files() map[string][]string {
	l, _ := t.set.current() // the previous version will do
	return l.stems
}

func (t coreTemplates) Unused() []string {
	l, _ := t.set.current() // the previous version will do
	return l.unused
}

func (t coreTemplates) Mistakes() []string {
	l, _ := t.set.current() // the previous version will do

	var texts []string
	for _, m := range l.mistakes {
		texts = append(texts, m.text)
	}
	return texts
}

func (t coreTemplates) IsBroken(template string) bool {
	l, _ := t.set.current() // the previous version will do
	return l.brokenNames[template]
}

func (t coreTemplates) Preview(file string, digest bool) (channel string, payload []byte, err error) {
	return t.set.preview(file, digest)
}

func (t coreTemplates) Display(ctx context.Context, j *core.TemplateJob) (payload []byte, version string, err error) {
	return t.set.display(ctx, j)
}

func (t coreTemplates) RenderItem(i *core.TemplateItem) ([]byte, error) {
	n := notifyq.Notification{
		Channel:   notifyq.Channel(i.Channel),
		Tenant:    i.Tenant,
		TimeZone:  i.TimeZone,
		Sensitive: i.Sensitive,
		Payload:   i.Payload,
	}

	if i.InDigest {
		n.Digest = &notifyq.Digest{}
	}

	options := itemOptions{
		policyZone:   i.PolicyZone,
		untranslated: i.Untranslated,
		chosen:       i.Chosen,
		checkOnly:    i.CheckOnly,
		warn:         i.Warn,
	}
	return t.set.render(n, options, false)
}
