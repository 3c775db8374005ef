package vendors

import (
	"errors"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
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
	id, secret, session, err := Values{"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_SESSION_TOKEN": "c"}.awsCredentials()(t.Context())
	require.NoError(t, err)
	require.Equal(t, [3]string{"a", "b", "c"}, [3]string{id, secret, session})
}

func TestAdviceNamesOnlyExistingSettings(t *testing.T) {
	t.Parallel()
	for _, v := range All() {
		var names []string
		advice := ""
		for _, s := range v.Settings {
			names = append(names, s.Name)
		}
		require.NotEmpty(t, remedies[v.Name], v.Name)
		for _, r := range remedies[v.Name] {
			advice += r.text + " "
		}
		require.Subset(t, append(names, "PUBLIC_URL"), regexp.MustCompile(`[A-Z]+(_[A-Z]+)+`).FindAllString(advice, -1))
	}
}

func TestUnreachableCredentialsHaveARemedy(t *testing.T) {
	t.Parallel()
	err := notifyq.Unavailable(errors.New("timeout"))
	require.Contains(t, Remedy("eu_sns", err), "set EU_AWS_ACCESS_KEY_ID")
	require.Empty(t, Remedy("smtp", err))
}

type wrongURLError struct{ error }

func (wrongURLError) MayBeWrongURL() bool { return true }

func TestAdviceNamesOnlyAURLSettingThatExists(t *testing.T) {
	t.Parallel()
	for _, v := range All() {
		unconfirmed := Unconfirmed(v.Name, notifyq.Receipt{})
		remedy := Remedy(v.Name, wrongURLError{errors.New("not found")})

		if v.Name == "webpush" || v.Name == "chatwebhook" {
			require.Empty(t, unconfirmed+remedy, v.Name)
			continue
		}
		require.Contains(t, unconfirmed, urlSetting(v.Name))
		require.Contains(t, remedy, urlSetting(v.Name))
	}
}
