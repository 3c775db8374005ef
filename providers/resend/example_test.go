package resend_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/resend"
)

// A provider for the EMAIL channel.
func Example() {
	_ = os.Setenv("RESEND_API_KEY", "re_123")

	email, err := resend.New(resend.Config{
		Key:  os.Getenv("RESEND_API_KEY"),
		From: "Shop <no-reply@shop.example>", // on a verified domain
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelEmail: email}
	fmt.Println(len(providers))
	fmt.Println(resend.Check([]byte(`{"subject":"Hello"}`)))
	// Output:
	// 1
	// payload: text or html is required
}
