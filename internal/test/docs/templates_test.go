package docs_test

import (
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// The snippets of docs/guides/templates.md.
func _(clientConfig notifyq.ClientConfig, workerConfig *notifyq.WorkerConfig, n *notifyq.Notification, data map[string]string) {
	set, err := templates.New(templates.Config{FS: os.DirFS("templates")})
	set.Attach(&clientConfig)
	workerConfig.Prepare = set.Prepare
	n.Payload, err = templates.Payload("mention", "de-CH", data)
	check(err)
}
