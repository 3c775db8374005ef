package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommandIncludesRequiredEnvironment(t *testing.T) {
	t.Parallel()
	for want, e := range map[string]Error{
		"up":                       {Problem: Outdated, Schema: Default},
		"DATABASE_SCHEMA=a up":     {Problem: Outdated, Schema: "a"},
		"DATABASE_GRANT_TO=app up": {Problem: RightMissing, Schema: Default, Role: "app"},
		`DATABASE_SCHEMA='a b' DATABASE_GRANT_TO='o'\''x;y' up`: {Problem: RightMissing, Schema: "a b", Role: "o'x;y"},
		"DATABASE_SCHEMA=a DATABASE_GRANT_TO=app up":            {Problem: RightMissing, Schema: "a", Role: "app"},
	} {
		require.Equal(t, want, e.Command("up"))
	}
}
