package rawemail_test

import (
	"bytes"
	"fmt"
	netmail "net/mail"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/rawemail"
)

// Render a delivery in a provider's Deliver method. Give the vendor both the data and the recipients.
func ExampleRender() {
	d := notifyq.Delivery{
		Key:       uuid.MustParse("0199c82c-c000-7000-8000-000000000042"),
		Recipient: "Ann <ann@example.com>",
		Payload:   []byte(`{"subject":"Your order","text":"It has shipped.","bcc":"archive@shop.example"}`),
	}

	mail, err := message.ComposeEmail(d, message.Address{Email: "orders@shop.example"}, nil)
	if err != nil {
		panic(err)
	}

	raw, err := rawemail.Render(d, mail)
	if err != nil {
		panic(err)
	}

	received, err := netmail.ReadMessage(bytes.NewReader(raw.Data))
	if err != nil {
		panic(err)
	}

	fmt.Println(raw.Sender, raw.Recipients)
	fmt.Println(received.Header.Get("To"))
	fmt.Println(received.Header.Get("Message-ID"))
	// Output:
	// orders@shop.example [ann@example.com archive@shop.example]
	// "Ann" <ann@example.com>
	// <0199c82c-c000-7000-8000-000000000042@shop.example>
}
