package recipients_test

import (
	"fmt"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/recipients"
)

// Give different spellings of an address one key. Pass the function as notifyq.ClientConfig.RecipientKey.
func ExampleKeys() {
	key := recipients.Keys(recipients.Config{Country: "DE"})
	fmt.Println(key(notifyq.ChannelSMS, "0171 1234567"))
	fmt.Println(key(notifyq.ChannelSMS, "+49 171 1234567"))
	fmt.Println(key(notifyq.ChannelEmail, "Ann@Example.com"))
	// Output:
	// +491711234567
	// +491711234567
	// ann@example.com
}

// Convert a national phone number to the form that SMS providers require.
func ExampleE164() {
	convert := recipients.E164(recipients.Config{Country: "GB"})
	number, err := convert("020 7946 0123")
	if err != nil {
		panic(err)
	}

	fmt.Println(number)
	// Output: +442079460123
}
