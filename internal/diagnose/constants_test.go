package diagnose

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/notifyqtype"
)

// declarations returns the constants that notifyqtype declares with a value.
func declarations(t *testing.T) map[string]*ast.ValueSpec {
	t.Helper()
	paths, err := filepath.Glob("../../notifyqtype/*.go")
	require.NoError(t, err)

	all := map[string]*ast.ValueSpec{}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)

		for _, decl := range file.Decls {
			block, ok := decl.(*ast.GenDecl)
			if !ok || block.Tok != token.CONST {
				continue
			}
			for _, spec := range block.Specs {
				if constant := spec.(*ast.ValueSpec); len(constant.Values) > 0 {
					all[constant.Names[0].Name] = constant
				}
			}
		}
	}
	return all
}

// constants returns the values of the constants that notifyqtype declares with the named string type.
func constants[T ~string](t *testing.T, typeName string) (values []T) {
	t.Helper()
	for _, constant := range declarations(t) {
		if name, ok := constant.Type.(*ast.Ident); ok && name.Name == typeName {
			value, err := strconv.Unquote(constant.Values[0].(*ast.BasicLit).Value)
			require.NoError(t, err)
			values = append(values, T(value))
		}
	}

	require.NotEmpty(t, values, "notifyqtype declares no %s", typeName)
	return values
}

func TestCauseTableHasExactlyThePublicCodes(t *testing.T) {
	t.Parallel()
	require.ElementsMatch(t, constants[notifyqtype.CauseCode](t, "CauseCode"), slices.Collect(maps.Keys(causeTable)))
}

func TestProblemTableHasExactlyThePublicCodes(t *testing.T) {
	t.Parallel()
	require.ElementsMatch(t, constants[notifyqtype.ProblemCode](t, "ProblemCode"), slices.Collect(maps.Keys(problemTable)))
}

func TestEveryLevelHasASeverity(t *testing.T) {
	t.Parallel()
	require.ElementsMatch(t, constants[notifyqtype.HealthLevel](t, "HealthLevel"), levels)
}

func TestEveryDeliveryStateIsACause(t *testing.T) {
	t.Parallel()
	require.Subset(t, constants[string](t, "CauseCode"), constants[string](t, "DeliveryState"))
}
