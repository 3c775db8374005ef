package vendorsdk

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/fcm"
)

// discovery is the API description from which Google's clients are generated: fcm-api.json from google.golang.org/api, without
// its descriptions. The client itself would take minutes to compile.
type discovery struct {
	RootURL string
	Schemas map[string]map[string]schema
}

type schema struct {
	Type                 string
	Ref                  string `json:"$ref"`
	Enum                 []string
	Items                *schema
	AdditionalProperties *schema
}

func TestFCM(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/fcm.json")
	require.NoError(t, err)
	var google discovery
	require.NoError(t, json.Unmarshal(text, &google))
	require.Equal(t, google.RootURL, fcm.DefaultURL+"/")

	private, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	tokens := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		claims := jwt.MapClaims{}
		_, err := jwt.ParseWithClaims(r.FormValue("assertion"), claims, func(*jwt.Token) (any, error) { return &private.PublicKey, nil },
			jwt.WithIssuer("mailer@shop.example"), jwt.WithAudience("http://"+r.Host), jwt.WithExpirationRequired(), jwt.WithIssuedAt())
		if err != nil || claims["scope"] != "https://www.googleapis.com/auth/firebase.messaging" {
			http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"access_token":"t0ken","expires_in":3600,"token_type":"Bearer"}`))
	}))
	defer tokens.Close()
	der, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	account, err := json.Marshal(map[string]string{
		"project_id": "shop", "client_email": "mailer@shop.example", "private_key_id": "1", "token_uri": tokens.URL,
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
	})
	require.NoError(t, err)

	r := record(t)
	ours, err := fcm.New(fcm.Config{ServiceAccount: string(account), URL: r.URL})
	require.NoError(t, err)
	got, outcome := r.deliver(ours, "dev1", `{"title":"Hi","body":"Grüße","data":{"order":"17"},"collapseId":"order-17","ttl":60,
		"fcm":{"android":{"priority":"high"}}}`, response{Status: 200, Body: `{"name":"projects/shop/messages/0:15"}`})
	require.Equal(t, "projects/shop/messages/0:15", outcome)
	require.Equal(t, "POST /v1/projects/shop/messages:send", got.Method+" "+got.Path)
	require.Equal(t, "Bearer t0ken", got.Header.Get("Authorization"))
	google.check(t, "message", schema{Ref: "SendMessageRequest"}, members(t, got))
}

// check validates a value recursively against its schema. Google also accepts snake_case names and lowercase
// enum values, which Firebase's client sends.
func (d discovery) check(t *testing.T, name string, s schema, value any) {
	t.Helper()
	switch value := value.(type) {
	case map[string]any:
		for member, inner := range value {
			expected, known := d.Schemas[s.Ref][camelCase(member)]
			if s.AdditionalProperties != nil {
				expected, known = *s.AdditionalProperties, true
			}
			require.True(t, known, "Google knows no %s.%s", name, member)
			d.check(t, name+"."+member, expected, inner)
		}
	case string:
		require.Equal(t, "string", s.Type, name)
		require.True(t, s.Enum == nil || slices.Contains(s.Enum, strings.ToUpper(value)), "%s is %s, and not one of %v", name, value, s.Enum)
	default:
		t.Fatalf("%s has unexpected type %T", name, value)
	}
}

var underscore = regexp.MustCompile(`_[a-z]`)

func camelCase(name string) string {
	return underscore.ReplaceAllStringFunc(name, func(found string) string { return strings.ToUpper(found[1:]) })
}
