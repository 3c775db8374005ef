package docs_test

import (
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

func _(clientConfig notifyq.ClientConfig, workerConfig *notifyq.WorkerConfig, n *notifyq.Notification, title, text, link string) error {
	set, err := templates.New(templates.Config{FS: os.DirFS("templates")})
	if err != nil {
		return err // names the file and line
	}
	set.Attach(&clientConfig)
	workerConfig.Prepare = set.Prepare

	n.Payload, err = templates.Payload("mention", "de-CH", map[string]any{"author": "Ben", "issue": title, "comment": text, "url": link})
	return err
}
