package twilio_test

import (
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/twilio"
)

// A provider for the SMS channel.
func Example() {
	_ = os.Setenv("TWILIO_ACCOUNT_SID", "AC"+strings.Repeat("0", 32))
	_ = os.Setenv("TWILIO_AUTH_TOKEN", "123")

	sms, err := twilio.New(twilio.Config{
		Account:   os.Getenv("TWILIO_ACCOUNT_SID"),
		Secret:    os.Getenv("TWILIO_AUTH_TOKEN"),
		From:      "+15550100",                   // or a messaging service, MG…
		StatusURL: "https://shop.example/twilio", // optional
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelSMS: sms}
	fmt.Println(len(providers))
	fmt.Println(twilio.Check([]byte(`{"text":""}`)))
	// Output:
	// 1
	// payload: text is required
}
