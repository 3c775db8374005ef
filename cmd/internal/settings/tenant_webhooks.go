package settings

import (
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/headertemplate"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
)

func webhookTopics(into *[]string) value {
	return value{
		form: "such as invoice.paid,invoice.voided,@notifyq",
		read: func(given string) error {
			names := strings.Split(given, ",")
			for i := range names {
				names[i] = strings.TrimSpace(names[i])
				if strings.Contains(names[i], "*") {
					return fmt.Errorf("entry %d must name one topic, because only endpoints' filters take patterns", i+1)
				}
			}

			if i, err := topics.Offer(names).Check(); err != nil {
				return fmt.Errorf("entry %d %w; list your own topics with commas, and add %s to offer notifyq's", i+1, err, topics.Own)
			}

			*into = names
			return nil
		},
		show: func() string { return joinCommas(*into) },
	}
}

func headerTemplates(into *string) value {
	return checkedString(into, "lines of the form Name: template", func(text string) error {
		_, err := headertemplate.Parse(text)
		return err
	})
}

// comparedHeaders uses the slow hash, because a template may have a token. The library registers whether there are any.
func (s Settings) comparedHeaders() notifyq.Setting {
	key := registration.Key{Name: "TENANT_WEBHOOK_HEADERS"}
	hashed := registration.Secret(key, strings.TrimSpace(s.TenantWebhookHeaders))()
	return notifyq.Setting{Name: key.Name, Value: joinCommas(hashed.Fingerprints)}
}

// hasEncryptionKeys is also true for invalid keys, so that their error is not followed by others.
func (c *checker) hasEncryptionKeys() bool {
	return len(c.settings.EncryptionKeys) > 0 || !c.valid("ENCRYPTION_KEYS")
}

func (c *checker) checkTenantWebhooks() {
	hasKeys := c.hasEncryptionKeys() || c.opts.Dev // -dev has a built-in key
	if c.opts.servesAPI() && len(c.settings.TenantWebhookTopics) > 0 && !hasKeys {
		c.addProblem("ENCRYPTION_KEYS", "is required with TENANT_WEBHOOK_TOPICS; generate a key with: openssl rand -base64 32")
	}
	if c.opts.delivers() && c.settings.TenantWebhookHeaders != "" && !hasKeys {
		c.addProblem("ENCRYPTION_KEYS", "is required with TENANT_WEBHOOK_HEADERS, which applies only to tenants' endpoints")
	}
}

// checkWebhooksOnly refuses the signs of a forgotten PROVIDER, because notifications would wait while the worker looks healthy.
func (c *checker) checkWebhooksOnly() {
	needProvider := []string{"RATE_LIMIT_MAX", "REQUEST_EVENTS", "TEMPLATES_DIR", "USERS"}
	rows := slices.Concat(table(c.settings), vendorRows(vendors.Values{}, everyVendor))

	if unused := c.givenForProviders(rows, needProvider); len(unused) > 0 {
		c.addProblem("PROVIDER", "is required with "+strings.Join(unused, ", ")+"; to send only tenants' webhooks, remove those settings")
	}
}
