package sns

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/providers/internal/vendorapi/vendortest"
)

// fakeAWS issues the keys KEY1, KEY2 and so on, and accepts only the latest. KEY1 is about to expire.
type fakeAWS struct{ issued atomic.Int64 }

func (a *fakeAWS) issue(w io.Writer, format string) {
	n := a.issued.Add(1)
	expiry := time.Now().Add(5*time.Second + time.Duration(n-1)*time.Hour)
	_, _ = fmt.Fprintf(w, format, n, expiry.UTC().Format(time.RFC3339))
}

func (a *fakeAWS) metadata(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
	if !strings.HasSuffix(r.URL.Path, "/worker") {
		_, _ = io.WriteString(w, "worker") // the session token or the role's name
		return
	}
	a.issue(w, `{"Code":"Success","AccessKeyId":"KEY%d","SecretAccessKey":"s","Token":"t","Expiration":%q}`)
}

// api serves STS and SNS.
func (a *fakeAWS) api(w http.ResponseWriter, r *http.Request) {
	switch {
	case r.FormValue("WebIdentityToken") == "pod":
		a.issue(w, `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>KEY%d</AccessKeyId>
			<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>
			</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	case strings.Contains(r.Header.Get("Authorization"), fmt.Sprintf("=KEY%d/", a.issued.Load())) && r.Header.Get("X-Amz-Security-Token") == "t":
		_, _ = io.WriteString(w, accepted)
	default:
		http.Error(w, refused("ExpiredToken"), http.StatusForbidden)
	}
}

// sender returns a function that delivers with the default chain.
func (a *fakeAWS) sender(t *testing.T) func() error {
	p, err := New(Config{Region: "eu-central-1", Transport: vendortest.Transport(a.api)})
	require.NoError(t, err)
	return func() error {
		_, err := p.Deliver(t.Context(), notification("Hi"))
		return err
	}
}

func setFile(t *testing.T, variable, contents string) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(contents), 0o600))
	t.Setenv(variable, path)
}

func TestRoleCredentialsThatExpireAreRefreshed(t *testing.T) {
	for name, configure := range map[string]func(t *testing.T, url string){
		"EC2": func(t *testing.T, url string) {
			t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", url)
			t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
		},
		"ECS": func(t *testing.T, url string) { t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", url+"/worker") },
		"IRSA": func(t *testing.T, _ string) {
			t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/worker")
			setFile(t, "AWS_WEB_IDENTITY_TOKEN_FILE", "pod")
		},
	} {
		t.Run(name, func(t *testing.T) {
			var aws fakeAWS
			server := httptest.NewServer(http.HandlerFunc(aws.metadata))
			defer server.Close()
			configure(t, server.URL)
			send := aws.sender(t)
			require.Zero(t, aws.issued.Load(), "New must not connect")
			for range 4 {
				require.NoError(t, send())
			}
			require.EqualValues(t, 2, aws.issued.Load())

			aws.issued.Add(1) // revokes KEY2
			require.True(t, notifyq.IsMisconfigured(send()))
			require.NoError(t, send())
		})
	}
}

// useMetadata makes handler the only metadata service.
func useMetadata(t *testing.T, handler http.HandlerFunc) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
}

// lacksToken reports whether a metadata service that requires IMDSv2 refuses r.
func lacksToken(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get("X-Aws-Ec2-Metadata-Token") == ""
}

func TestContainerBeyondTheHopLimitFallsBackToIMDSv1(t *testing.T) {
	var aws fakeAWS
	useMetadata(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			<-r.Context().Done()
			return
		}
		aws.metadata(w, r)
	})

	require.NoError(t, aws.sender(t)())
}

func TestErrorNamesTheHopLimitIfIMDSv2IsRequired(t *testing.T) {
	level.Slow(t)
	useMetadata(t, func(w http.ResponseWriter, r *http.Request) {
		if lacksToken(r) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		<-r.Context().Done()
	})

	err := new(fakeAWS).sender(t)()
	require.True(t, notifyq.IsUnavailable(err), "%v", err)
	require.ErrorContains(t, err, "hop limit")
}

func TestSlowIMDSv2StillGivesCredentials(t *testing.T) {
	level.Slow(t)
	for _, v1Disabled := range []string{"false", "true"} {
		var aws fakeAWS
		t.Setenv("AWS_EC2_METADATA_V1_DISABLED", v1Disabled)
		useMetadata(t, func(w http.ResponseWriter, r *http.Request) {
			if lacksToken(r) {
				w.WriteHeader(http.StatusUnauthorized)
				return
			}
			if r.Method == http.MethodPut {
				time.Sleep(700 * time.Millisecond) // longer than the wait before the fallback
			}
			aws.metadata(w, r)
		})

		require.NoError(t, aws.sender(t)(), v1Disabled)
	}
}

// During an outage, EC2 extends the validity of credentials but still reports their old expiry.
func TestExpiredCredentialsAreUsedUntilAWSRefusesThem(t *testing.T) {
	var aws fakeAWS
	useMetadata(t, func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/worker") {
			aws.metadata(w, r)
			return
		}

		const expired = `{"Code":"Success","AccessKeyId":"KEY%d","SecretAccessKey":"s","Token":"t","Expiration":"2020-01-01T00:00:00Z"}`
		_, _ = fmt.Fprintf(w, expired, aws.issued.Add(1))
	})

	send := aws.sender(t)
	for range 4 {
		require.NoError(t, send())
	}
	require.EqualValues(t, 1, aws.issued.Load())

	aws.issued.Add(1) // revokes KEY1
	require.True(t, notifyq.IsMisconfigured(send()))
	require.NoError(t, send())
}

func TestCredentialsAreReloadedUntilTheyWork(t *testing.T) {
	var aws fakeAWS
	send := aws.sender(t)
	require.True(t, notifyq.IsMisconfigured(send()))
	require.ErrorContains(t, send(), "no AWS credentials")
	t.Setenv("AWS_PROFILE", "shop")
	require.ErrorContains(t, send(), "invalid AWS configuration")

	const profile = "[shop]\naws_secret_access_key=s\naws_session_token=t\naws_access_key_id="
	setFile(t, "AWS_SHARED_CREDENTIALS_FILE", profile+"OLD")
	require.Equal(t, "ExpiredToken", notifyq.CodeOf(send()))
	setFile(t, "AWS_SHARED_CREDENTIALS_FILE", profile+"KEY0")
	require.NoError(t, send())

	aws.issued.Add(1)
	t.Setenv("AWS_ACCESS_KEY_ID", `"KEY1"`)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	t.Setenv("AWS_SESSION_TOKEN", "t\n")
	require.NoError(t, send())
}
