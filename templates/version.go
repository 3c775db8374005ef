package templates

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/template/parse"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/internal/core"
	summaries "github.com/notifyq/notifyq/internal/policy/digest"
)

// versionBytes is how much of a hash a version keeps.
const versionBytes = 6

// versionOf hashes texts. Versions are stored, so a change here makes every template look changed.
func versionOf(texts []string) string {
	sum := sha256.Sum256([]byte(strings.Join(texts, "\x00")))
	return hex.EncodeToString(sum[:versionBytes])
}

// setVersion covers only the definitions that f can reach, so that a new email footer does not change an SMS.
func (f *file) setVersion(fileDefs, layoutDefs, allDefs trees) {
	texts := []string{f.language}
	seen := map[*parse.Tree]bool{}

	var add func(name string, tree *parse.Tree)
	add = func(name string, tree *parse.Tree) {
		if tree == nil || seen[tree] {
			return
		}

		seen[tree] = true
		texts = append(texts, name, sourceText(tree))
		walk(tree.Root, func(node parse.Node) {
			if call, ok := node.(*parse.TemplateNode); ok {
				add(call.Name, allDefs[call.Name])
			}
		})
	}

	for _, name := range slices.Sorted(maps.Keys(fileDefs)) {
		add(name, fileDefs[name])
		if f.isMail && slices.Contains(partNames, name) {
			add(name, layoutDefs[name])
		}
	}

	f.version = versionOf(texts)
}

// sourceText prints a tree in the same way with every version of Go. A call prints the name that it calls with %q.
func sourceText(tree *parse.Tree) string {
	text := tree.Root.String()
	walk(tree.Root, func(node parse.Node) {
		if call, ok := node.(*parse.TemplateNode); ok {
			const start = "{{template %q"
			printed := fmt.Sprintf(start, call.Name)
			stable := string(unicode15.Appendf(nil, start, call.Name))
			text = strings.ReplaceAll(text, printed, stable)
		}
	})
	return text
}

// dependOn adds a file's version, or a text of the catalogue, to the version of the message.
func (j *job) dependOn(texts ...string) {
	for _, text := range texts {
		if !slices.Contains(j.dependencies, text) {
			j.dependencies = append(j.dependencies, text)
		}
	}
}

// digestWords returns the catalogue's words for a digest of n items.
func (j *job) digestWords(language string, n int) locale.Words {
	w := j.catalogue.In(language)
	j.dependOn(w.Count("digest.title", n), w.Count("digest.more", n), w.Text("digest.unsubscribe"))
	return w
}

// display renders a stored job as a worker does, but logs nothing. The version and j.UsedZone are also set after an error.
func (s *Set) display(ctx context.Context, j *core.TemplateJob) (payload []byte, version string, err error) {
	d := notifyq.Delivery{
		Channel:        notifyq.Channel(j.Channel),
		Tenant:         j.Tenant,
		User:           j.User,
		Category:       j.Category,
		TimeZone:       j.TimeZone,
		UnsubscribeURL: j.Link,
		Essential:      j.Essential,
		FirstAttemptAt: j.FirstAttemptAt,
		Payload:        j.Payload,
		DigestKey:      j.DigestKey,
	}
	core.Of(&d).HasCC = j.HasCC

	if j.IsDigest {
		items, err := summaries.Items(j.Payload)
		if err != nil {
			return nil, "", err
		}

		for _, item := range items {
			d.Items = append(d.Items, notifyq.DigestItem(item))
		}
	}

	start := job{
		unread:       j.Unread,
		policyZone:   func() string { return j.PolicyZone },
		chosenTitle:  j.ChosenTitle,
		userLocale:   j.Locale,
		keepsSummary: j.KeepsSummary,
	}
	result, err := s.prepare(ctx, &d, nil, start)
	j.UsedZone = result.usedZone
	return d.Payload, result.version, err
}
