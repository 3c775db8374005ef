package headertemplate

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
)

// The signatures are from openssl dgst -hmac.
func TestTemplatesGiveTheCommonSchemes(t *testing.T) {
	t.Parallel()
	h, err := Parse(`
		X-Hub-Signature-256: sha256={{hmac "sha256" .Secret .Body | hex}}
		X-Hub-Signature: sha1={{hmac "sha1" .Secret .Body | hex}}
		X-Shopify-Hmac-Sha256: {{hmac "sha256" .Secret .Body | base64}}
		X-Long: {{hmac "sha512" .Secret .Body | base64}}
		Stripe-Signature: t={{.Timestamp}}{{range .Secrets}},v1={{hmac "sha256" . $.Timestamp "." $.Body | hex}}{{end}}
		X-Event: {{.Topic}} at {{.Time.Format "15:04"}}
		X-Joined: {{hmac "sha1" .Secret .Timestamp "\n" .Body | hex | len}}
		svix-signature: {{.Signature}}
		X-Plan: {{if eq .Tenant "bolt"}}old{{end}}`)
	require.NoError(t, err)

	headers, err := h.Render(t.Context(), notifyq.WebhookMessage{
		Topic:     "invoice.paid",
		Time:      time.Unix(1767225600, 0).UTC(),
		Secret:    "old",
		Secrets:   []string{"new", "old"},
		Signature: "v1,YQ== v1,Yg==",
		Body:      []byte(`{"a":"<é>"}`),
	})
	require.NoError(t, err)
	require.Equal(t, map[string]string{
		"X-Hub-Signature-256":   "sha256=6a46d14f5d35a49940c84cc9ec0b595c94ce8ba2bcf1a9c190a34bec552bdcab",
		"X-Hub-Signature":       "sha1=f6eec4a4374a696bf91bfc2dfec9717fe607de87",
		"X-Shopify-Hmac-Sha256": "akbRT101pJlAyEzJ7AtZXJTOi6K88anBkKNL7FUr3Ks=",
		"X-Long":                "vRu7+3qCi+hsm3GwOmpUauD15LnA7d0oL4HctkQDxIYkyb5vi1N4JNPQcBcgLUuXvAYyeq6RXdPevT7Q3P2PXw==",
		"Stripe-Signature": "t=1767225600,v1=0161eb073ae8a3d7a36b7277f9647604a8f9f554b27a05a18c33e4531ed6ce51" +
			",v1=9f5e1ca702f70c73e0eff2e3d643e1f0aaf037350d96410996271da707568f4b",
		"X-Event":        "invoice.paid at 00:00",
		"X-Joined":       "40",
		"svix-signature": "v1,YQ== v1,Yg==",
		"X-Plan":         "",
	}, headers)
}

func TestMistakesAreFoundAtStartup(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		" \n":                                    "must have at least one header",
		"canary":                                 `line 1 must have the form "Name: template"`,
		"A: b\n\nB: {{canary}}":                  "line 3 must be a valid Go template",
		"A: {{.canary}}":                         "line 1 must use only the fields",
		"A: {{index .Secrets 1}}":                "line 1 must use only the fields",
		`A: {{hmac "sha256" .Secret | hex}}`:     "call hmac with strings",
		`A: {{hmac "canary" .Secret .Body|hex}}`: `must be "sha256", "sha1" or "sha512"`,
		`A: {{hmac "sha256" .Secret .Body}}`:     "pass the result of hmac to hex or base64",
		`A: b{{"\n"}}Host: canary`:               "must give printable ASCII",
		`A: {{.Topic}}\nB: canary`:               "real line break",
		"Host: canary":                           "line 1 must not have the reserved name host",
		"can ary: b":                             "line 1 must have names of",
		"A: b\na: canary":                        "line 2 must not repeat a name",
		"A: " + strings.Repeat("canary", 2000):   "must be at most 8,192 bytes",
	} {
		_, err := Parse(text)
		require.ErrorContains(t, err, want, text)
		require.NotContains(t, err.Error(), "canary")
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`A: {{hmac "sha256" .Secret .Body | hex}}` + "\nB: {{.Topic}}")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "range") { // a loop can be as long as the operator likes
			t.Skip()
		}

		h, err := Parse(text)
		if err != nil {
			return
		}

		headers, err := h.render(&sample)
		require.NoError(t, err)
		require.Empty(t, eventheader.CheckHook(headers))
	})
}
