package slack_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/slack"
)

// A provider for a custom channel.
func Example() {
	_ = os.Setenv("SLACK_BOT_TOKEN", "xoxb-123")

	chat, err := slack.New(slack.Config{Token: os.Getenv("SLACK_BOT_TOKEN")}) // needs the chat:write scope
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{"SLACK": chat}
	fmt.Println(len(providers))
	fmt.Println(slack.Check([]byte(`{"text":"Hi","slack":7}`)))
	// Output:
	// 1
	// payload: slack must be an object
}
