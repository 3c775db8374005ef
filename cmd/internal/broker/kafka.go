package broker

import (
	"log/slog"

	"github.com/notifyq/notifyq/publishers/kafka"
)

func openKafka(url string, log *slog.Logger) (publisher, error) {
	return kafka.New(kafka.Config{URL: url, Logger: log})
}
