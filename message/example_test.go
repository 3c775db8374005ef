package message_test

import (
	"fmt"
	"time"

	"github.com/notifyq/notifyq/message"
)

func ExampleEmail() {
	body, err := message.Email{
		Subject:     "Your invoice",
		HTML:        "<p>Thank you.</p>",
		Cc:          []message.Address{{Name: "Accounts", Email: "accounts@example.com"}},
		Attachments: []message.Attachment{{Name: "invoice.pdf", Content: []byte("%PDF")}},
	}.Payload()
	fmt.Println(string(body), err)

	_, err = message.Email{Subject: "Hi", Text: "Hi", Bcc: []message.Address{{Email: "ann@example,com"}}}.Payload()
	fmt.Println(err)
	// Output:
	// {"cc":[{"name":"Accounts","email":"accounts@example.com"}],"subject":"Your invoice","html":"<p>Thank you.</p>","attachments":[{"name":"invoice.pdf","content":"JVBERg=="}]} <nil>
	// notifyq: invalid Payload.bcc[0]: has no valid domain
}

func ExamplePush() {
	body, err := message.Push{Title: "Shipped", TTL: new(28 * 24 * time.Hour)}.Payload()
	fmt.Println(string(body), err)
	// Output: {"title":"Shipped","ttl":2419200} <nil>
}

func ExampleSMS() {
	body, err := message.SMS{Text: "Your code is 123456"}.Payload()
	fmt.Println(string(body), err)
	// Output: {"text":"Your code is 123456"} <nil>
}
