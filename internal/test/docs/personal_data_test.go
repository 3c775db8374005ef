package docs_test

import (
	"os"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/personal-data.md.

func _(people *users.Client) {
	erased, err := people.Erase(ctx, "u42", notifyq.Operation{Actor: "privacy", Reason: "account deleted"})
	use(erased, err)
}

func _(providers map[notifyq.Channel]notifyq.ProviderConfig, file *os.File) {
	worker, err := notifyq.NewWorker(pool, notifyq.WorkerConfig{
		Providers: providers,
		Retention: 90 * 24 * time.Hour,
		Archive:   notifyq.JSONLines(file), // open a new file for each process start
	})
	use(worker, err)
}
