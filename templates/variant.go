package templates

import (
	"slices"
	"sync"
	"text/template/parse"

	"github.com/notifyq/notifyq/internal/base/cldr"
	"github.com/notifyq/notifyq/internal/base/locale"
)

// variants are the copies of a file for readers who would misread one of its currency symbols. A template's functions cannot reach
// their job, so each copy has its own. Only a few symbols are shared, so there are only a few copies.
type variants struct {
	build func(*file) error
	built sync.Map // *file by cldr.Clarification
}

// forReader returns f, or its variant for the locale wanted.
func (f *file) forReader(wanted string) (*file, error) {
	if f.variants == nil {
		return f, nil
	}
	reader, _ := locale.Parse(wanted)
	if reader.IsRoot() {
		return f, nil
	}
	clarify := cldr.Clarify(f.formats().tag(), reader)
	if clarify == f.clarify {
		return f, nil
	}
	found, ok := f.variants.built.Load(clarify)
	if !ok {
		variant := *f
		variant.clarify = clarify
		if err := f.variants.build(&variant); err != nil {
			return nil, err
		}
		found, _ = f.variants.built.LoadOrStore(clarify, &variant)
	}
	return found.(*file), nil
}

func printsMoney(all trees) (found bool) {
	for _, tree := range all {
		walk(tree.Root, func(node parse.Node) {
			eachCommand(pipeOf(node), func(command *parse.CommandNode) {
				function, ok := command.Args[0].(*parse.IdentifierNode)
				found = found || ok && slices.Contains([]string{"money", "moneyMajor"}, function.Ident)
			})
		})
	}
	return found
}
