package mailgun_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/mailgun"
)

// A provider for the EMAIL channel.
func Example() {
	_ = os.Setenv("MAILGUN_API_KEY", "123")

	email, err := mailgun.New(mailgun.Config{
		Key:    os.Getenv("MAILGUN_API_KEY"),
		Domain: "mg.shop.example",
		From:   "Shop <no-reply@shop.example>",
		URL:    mailgun.EuropeanURL, // for a domain in the European Union
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelEmail: email}
	fmt.Println(len(providers))
	// Output: 1
}
