package templates

import (
	"maps"
	"sync"
	"text/template/parse"

	"github.com/notifyq/notifyq/internal/base/cldr"
	"github.com/notifyq/notifyq/internal/base/locale"
)

// A variant says how a copy of a file prints money. A template's functions cannot reach their job, so each copy has its own.
type variant struct {
	clarify   cldr.Clarification // for readers who would misread a currency's symbol
	tolerates doubt
}

// variants are the copies of a file. Only a few symbols are shared, so there are only a few.
type variants struct {
	build func(*file) error
	built sync.Map // *file by variant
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

	return f.withVariant(variant{clarify: cldr.Clarify(f.formats().tag(), reader)})
}

// withVariant returns a variant of a file that prints money.
func (f *file) withVariant(v variant) (*file, error) {
	if v == f.variant {
		return f, nil
	}

	if found, ok := f.variants.built.Load(v); ok {
		return found.(*file), nil
	}

	other := *f
	other.variant = v
	if err := f.variants.build(&other); err != nil {
		return nil, err
	}

	found, _ := f.variants.built.LoadOrStore(v, &other)
	return found.(*file), nil
}

// runTolerating notes the error with which a doubt stopped a run, and repeats the run.
func (j *job) runTolerating(d doubt, stop error, f *file, parts map[string]executor, v *view, maxLengths lengths) (draft, error) {
	j.addNote(note{text: describeExecError(f, stop).Error(), refused: d == decimalString})
	tolerant, err := f.withVariant(variant{clarify: f.clarify, tolerates: d})
	if err != nil {
		return draft{}, err
	}
	if maps.Equal(parts, f.bareParts) {
		return j.runFile(tolerant, tolerant.bareParts, v, maxLengths)
	}
	return j.runFile(tolerant, tolerant.parts, v, maxLengths)
}

func printsMoney(allDefs trees) bool {
	found := false
	for _, tree := range allDefs {
		walk(tree.Root, func(node parse.Node) {
			eachCommand(pipeOf(node), func(command *parse.CommandNode) {
				function, ok := command.Args[0].(*parse.IdentifierNode)
				if ok && (function.Ident == "money" || function.Ident == "moneyMajor") {
					found = true
				}
			})
		})
	}
	return found
}
