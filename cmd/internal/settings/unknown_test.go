package settings

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMistypedNamesProduceWarnings(t *testing.T) {
	t.Parallel()
	s, err := Load([]string{
		databaseEnv, "WORKER_CONCURENCY=canary", "database_url=canary", "DATABSE_POOL_MAX=1", "WEBHOOK_RETRIES=canary", "SMTP_URI=x",
		"HOME=/", "POST=1", "DOCKER_HOST=x", "PATH=/", "WORKER_SERVICE_HOST=10.0.0.1", "WORKER_PORT=tcp://x", "DATABASE_NAME=x",
		"WEBHOOK_PORT_80_TCP=x", "WORKER_" + strings.Repeat("X", 100) + "=1", "=x", "x",
		"PROVIDER=mock",
	}, Options{Role: RoleWorker})
	require.NoError(t, err)
	require.Equal(t, []string{
		"unknown environment variable DATABSE_POOL_MAX; did you mean DATABASE_POOL_MAX?",
		"unknown environment variable SMTP_URI; did you mean SMTP_URL?",
		"unknown environment variable WEBHOOK_RETRIES; the command help settings lists them",
		"unknown environment variable WORKER_CONCURENCY; did you mean WORKER_CONCURRENCY?",
		"unknown environment variable database_url; did you mean DATABASE_URL?",
	}, s.Warnings)
}
