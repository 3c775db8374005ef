package vendors

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// Examples are printed, and fill in the other settings while one is validated.
func TestExamplesAreValid(t *testing.T) {
	t.Parallel()
	known := make(map[string]string)
	for _, v := range All() {
		require.Regexp(t, regexp.MustCompile(`^[a-z]+$`), v.Name)
		whole := Values{}
		for _, s := range v.Settings {
			require.Regexp(t, regexp.MustCompile(`^[A-Z]+(_[A-Z]+)+$`), s.Name)
			_, err := v.Read(s, s.Valid())
			require.NoError(t, err, s.Name)
			_, err = v.Read(s, " \n")
			require.Error(t, err, s.Name)
			whole[s.Name] = s.Valid()
			if other, twice := known[s.Name]; twice {
				require.Equal(t, other, s.Meaning, "%s means one thing", s.Name)
			}
			known[s.Name] = s.Meaning
		}
		_, err := v.New(whole, Env{})
		require.NoError(t, err, v.Name)
	}
}

func TestAWSCredentialsIncludeSessionToken(t *testing.T) {
	t.Parallel()
	id, secret, session, err := Values{"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_SESSION_TOKEN": "c"}.amazon()(t.Context())
	require.NoError(t, err)
	require.Equal(t, [3]string{"a", "b", "c"}, [3]string{id, secret, session})
}
