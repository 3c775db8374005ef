// Command baseline runs two of the checks in testdata/released/README.md, from the repository's root:
//
//	baseline api       compares the incompatible changes on standard input with changes.txt
//	baseline examples  compiles the latest release's examples and snippets against this checkout
package main

import (
	"context"
	"errors"
	"io"
	"log"
	"os"
	"strings"

	"github.com/notifyq/notifyq/internal/test/baseline"
)

var errUsage = errors.New("usage: baseline api|examples")

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal(errUsage)
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, check string) error {
	release, err := baseline.Latest(ctx, ".")
	if err != nil {
		return err
	}

	var found []string
	switch check {
	case "api":
		found, err = readLines(os.Stdin)
	case "examples":
		found, err = release.CompileExamples(ctx, ".")
	default:
		err = errUsage
	}
	if err != nil {
		return err
	}

	return release.Compare(os.DirFS("."), check, found)
}

func readLines(r io.Reader) ([]string, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	return strings.FieldsFunc(string(text), func(c rune) bool { return c == '\n' }), nil
}
