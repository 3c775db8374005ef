package vonage_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/vonage"
)

// A provider for the SMS channel.
func Example() {
	_ = os.Setenv("VONAGE_API_KEY", "abcd1234")
	_ = os.Setenv("VONAGE_API_SECRET", "123")

	sms, err := vonage.New(vonage.Config{
		Key:    os.Getenv("VONAGE_API_KEY"),
		Secret: os.Getenv("VONAGE_API_SECRET"),
		From:   "Shop", // or one of the account's phone numbers
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelSMS: sms}
	fmt.Println(len(providers))
	fmt.Println(vonage.Check([]byte(`{"text":""}`)))
	// Output:
	// 1
	// payload: text is required
}
