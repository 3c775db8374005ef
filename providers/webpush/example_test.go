package webpush_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/webpush"
)

// A provider for the PUSH channel.
func Example() {
	_ = os.Setenv("VAPID_PRIVATE_KEY", "yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw") // from RFC 8291

	push, err := webpush.New(webpush.Config{
		Key:     os.Getenv("VAPID_PRIVATE_KEY"),
		Subject: "mailto:ops@shop.example",
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelPush: push}
	fmt.Println(len(providers))
	fmt.Println(push.PublicKey()) // the page's applicationServerKey
	fmt.Println(webpush.Check([]byte(`{"title":"Hi"}`)))
	// Output:
	// 1
	// BP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A8
	// payload: subscription is required
}
