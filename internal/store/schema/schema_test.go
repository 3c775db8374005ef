package schema

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/notifyqtype"
)

func TestValidName(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"notifyq": true, "_": true, "a1_b2": true, "order": true, "pgmine": true, strings.Repeat("a", 63): true,
		"": false, "1a": false, "A": false, "a-b": false, "a.b": false, `a"b`: false, "a b": false, "ä": false, "a\x00": false,
		"pg_catalog": false, "pg_": false, "information_schema": false, strings.Repeat("a", 64): false,
	} {
		if got := ValidName(name); got != want {
			t.Errorf("ValidName(%q) = %t, want %t", name, got, want)
		}
	}
}

func TestQuote(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"order": `"order"`, `a"b`: `"a""b"`} {
		if got := Quote(name); got != want {
			t.Errorf("Quote(%q) = %s, want %s", name, got, want)
		}
	}
}

func TestErrorsMatchErrIncompatibleAndDescribeTheirProblem(t *testing.T) {
	t.Parallel()
	for problem := NameInvalid; problem <= ObjectMissing; problem++ {
		err := fmt.Errorf("wrapped: %w", &Error{Problem: problem, Schema: "s", Object: "o", Right: "r", Role: "u"})
		if !errors.Is(err, notifyqtype.ErrSchema) {
			t.Errorf("%v is not notifyqtype.ErrSchema", err)
		}
		if strings.Contains(err.Error(), "problem") {
			t.Errorf("problem %d has no text: %v", problem, err)
		}
	}
}

// FuzzName checks that an accepted name has the documented form and needs no escaping in an identifier, and that any
// other name is rejected with its rule before the database is queried.
func FuzzName(f *testing.F) {
	for _, name := range []string{
		"notifyq", "order", "_", "a\"; drop schema public; --", "A", "1a", "a.b", "a\x00", "pg_temp", "information_schema",
		"ä", strings.Repeat("a", 63), strings.Repeat("a", 64), "notifyq\n",
	} {
		f.Add(name)
	}
	form := regexp.MustCompile(`\A[a-z_][a-z0-9_]{0,62}\z`)
	f.Fuzz(func(t *testing.T, name string) {
		want := form.MatchString(name) && !strings.HasPrefix(name, "pg_") && name != "information_schema"
		require.Equal(t, want, ValidName(name))
		if want {
			require.Equal(t, `"`+name+`"`, Quote(name))
			return
		}
		_, err := Check(t.Context(), nil, name)
		var refused *Error
		require.ErrorAs(t, err, &refused)
		require.Equal(t, NameInvalid, refused.Problem)
		require.NotContains(t, err.Error(), "\n")
	})
}
