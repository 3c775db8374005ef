package chatwebhook_test

import (
	"fmt"

	"github.com/notifyq/notifyq/providers/chatwebhook"
)

func ExampleCheck() {
	fmt.Println(chatwebhook.Check([]byte(`{"subscription":{"url":"https://discord.com/api/webhooks/1/token"},"text":"The build failed"}`)))
	fmt.Println(chatwebhook.Check([]byte(`{"subscription":{"url":"http://chat.example/hooks/token"},"text":"The build failed"}`)))
	// Output:
	// <nil>
	// payload: subscription.url must begin with https://
}
