package templates

import "github.com/notifyq/notifyq/internal/wire/size"

// straighten returns rendered members with the punctuation that keeps an SMS in GSM-7. Other markup would need new escapes.
func (j *job) straighten(limits size.Format, m markup, rendered members) members {
	if limits != size.SMS || m != plain || j.sensitive {
		return rendered
	}

	for _, part := range []string{"text", "body"} {
		s := stringOf(rendered[part])
		if straight := size.Straighten(s); straight != s {
			rendered = rendered.with(members{part: quote(straight)})
		}
	}
	return rendered
}

// straightenIfFits straightens a message that fits, unless it would then be too long.
func (j *job) straightenIfFits(f *file, limits size.Format, rendered, kept members) members {
	if len(j.straightenedExcesses(f, limits, rendered, kept)) > 0 {
		return rendered
	}
	return j.straighten(limits, f.markup, rendered)
}

// straightenedExcesses returns the limits that an SMS breaks once it is straightened, because "…" takes three characters then.
func (j *job) straightenedExcesses(f *file, limits size.Format, rendered, kept members) []size.Excess {
	if limits != size.SMS {
		return nil
	}

	broken := j.measure(limits, j.straighten(limits, f.markup, rendered).with(kept))
	for i := range broken {
		broken[i].Texts = []string{stringOf(rendered[broken[i].Field])} // as the variables know it
	}
	return broken
}
