package postmark_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/postmark"
)

// A provider for the EMAIL channel.
func Example() {
	_ = os.Setenv("POSTMARK_TOKEN", "123")

	email, err := postmark.New(postmark.Config{
		Token: os.Getenv("POSTMARK_TOKEN"),
		From:  "Shop <no-reply@shop.example>", // a confirmed sender
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelEmail: email}
	fmt.Println(len(providers))
	// Output: 1
}
