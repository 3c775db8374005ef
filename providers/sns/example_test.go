package sns_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/sns"
)

// A provider for the SMS channel.
func Example() {
	_ = os.Setenv("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE")
	_ = os.Setenv("AWS_SECRET_ACCESS_KEY", "123")

	sms, err := sns.New(sns.Config{
		Region: "eu-central-1",
		From:   "Shop", // or one of the account's phone numbers
		Type:   sns.Transactional,
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelSMS: sms}
	fmt.Println(len(providers))
	fmt.Println(sns.Check([]byte(`{"text":""}`)))
	// Output:
	// 1
	// payload: text is required
}
