package broker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/secretfile"
	awspublisher "github.com/notifyq/notifyq/publishers/aws"
)

func openAWS(url string, transport http.RoundTripper, log *slog.Logger) (publisher, error) {
	key, err := awsKeyFromSettings()
	if err != nil {
		return nil, err
	}

	cfg := awspublisher.Config{URL: url, Transport: transport, Logger: log}
	if key.HasKeys() {
		cfg.Credentials = (&awsKey{log: log, last: key, readAt: time.Now()}).get
	}
	return awspublisher.New(cfg)
}

// awsKey follows the files of the key in the settings. Reading them for every request would be slow.
type awsKey struct {
	log *slog.Logger

	mu      sync.Mutex
	last    aws.Credentials
	readAt  time.Time
	problem string // the last one that was logged
}

func (k *awsKey) get(ctx context.Context) (id, key, session string, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if time.Since(k.readAt) >= loginInterval {
		k.readAt = time.Now()
		k.reload(ctx)
	}
	return k.last.AccessKeyID, k.last.SecretAccessKey, k.last.SessionToken, nil
}

// reload keeps the last key while a file is unreadable.
func (k *awsKey) reload(ctx context.Context) {
	key, err := awsKeyFromSettings()
	if err == nil {
		k.last = key
		k.problem = ""
		return
	}

	if err.Error() != k.problem {
		k.problem = err.Error()
		k.log.WarnContext(ctx, "broker.credentials_kept", "setting", "AWS_*_FILE", "reason", k.problem)
	}
}

// awsKeyFromSettings supports the suffix _FILE, which the SDK does not know.
func awsKeyFromSettings() (aws.Credentials, error) {
	id, idErr := awsSetting("AWS_ACCESS_KEY_ID")
	key, keyErr := awsSetting("AWS_SECRET_ACCESS_KEY")
	token, tokenErr := awsSetting("AWS_SESSION_TOKEN")
	return aws.Credentials{AccessKeyID: id, SecretAccessKey: key, SessionToken: token}, cmp.Or(idErr, keyErr, tokenErr)
}

func awsSetting(name string) (string, error) {
	value := secret.Clean(os.Getenv(name))
	path := os.Getenv(name + "_FILE")
	if value != "" || path == "" {
		return value, nil
	}

	value, err := secretfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("%s_FILE must name a readable file: %w", name, err)
	}
	return value, nil
}
