package sendgrid_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/sendgrid"
)

// A provider for the EMAIL channel.
func Example() {
	_ = os.Setenv("SENDGRID_API_KEY", "SG.123")

	email, err := sendgrid.New(sendgrid.Config{
		Key:  os.Getenv("SENDGRID_API_KEY"),
		From: "Shop <no-reply@shop.example>", // a verified sender
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelEmail: email}
	fmt.Println(len(providers))
	// Output: 1
}
