package diagnose

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// declarations returns the constants that the package in dir declares with a value. It reads the source, because importing the
// root package here would compile it again.
func declarations(t *testing.T, dir string) map[string]*ast.ValueSpec {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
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

// constants returns the values of the constants that the package in dir declares with the named string type.
func constants[T ~string](t *testing.T, dir, typeName string) (values []T) {
	t.Helper()
	for _, constant := range declarations(t, dir) {
		if name, ok := constant.Type.(*ast.Ident); ok && name.Name == typeName {
			value, err := strconv.Unquote(constant.Values[0].(*ast.BasicLit).Value)
			require.NoError(t, err)
			values = append(values, T(value))
		}
	}

	require.NotEmpty(t, values, "%s declares no %s", dir, typeName)
	return values
}

const root = "../.."

func TestCauseTableHasExactlyThePublicCodes(t *testing.T) {
	t.Parallel()
	rows := slices.Collect(maps.Keys(causeTable))
	require.ElementsMatch(t, constants[CauseCode](t, root, "CauseCode"), rows, "the root package's constants")
	require.ElementsMatch(t, constants[CauseCode](t, ".", "CauseCode"), rows, "this package's constants")
}

func TestProblemTableHasExactlyThePublicCodes(t *testing.T) {
	t.Parallel()
	rows := slices.Collect(maps.Keys(problemTable))
	require.ElementsMatch(t, constants[ProblemCode](t, root, "ProblemCode"), rows, "the root package's constants")
	require.ElementsMatch(t, constants[ProblemCode](t, ".", "ProblemCode"), rows, "this package's constants")
}

func TestOtherConstantsMatchThePublicOnes(t *testing.T) {
	t.Parallel()
	require.ElementsMatch(t, constants[string](t, root, "HealthLevel"), constants[string](t, ".", "Level"))
	require.Subset(t, constants[string](t, root, "CauseCode"), constants[string](t, root, "DeliveryState"))

	public := declarations(t, root)
	own := declarations(t, ".")
	for publicName, ownName := range map[string]string{
		"ReasonAmbiguous":      "reasonAmbiguous",
		"ReasonCategoryLimit":  "reasonCategoryLimit",
		"ReasonErased":         "reasonErased",
		"ReasonExpired":        "reasonExpired",
		"ReasonFallbackUnused": "reasonFallbackUnused",
		"ReasonGroupCancelled": "reasonGroupCancelled",
		"ReasonReplaced":       "reasonReplaced",
		"ReasonLeaseExpired":   "reasonLeaseExpired",
		"ReasonReported":       "reasonReported",
		"ParkedDisabled":       "parkedDisabled",
		"ParkedRefused":        "parkedRefused",
		"RedriveFailed":        "redriveFailed",
		"PriorityHigh":         "priorityHigh",
		"MaxAttemptsLimit":     "retryByTime",
		"Horizon":              "horizon",
	} {
		require.Contains(t, public, publicName)
		require.Contains(t, own, ownName)
		require.Equal(t, types.ExprString(public[publicName].Values[0]), types.ExprString(own[ownName].Values[0]), publicName)
	}
}
