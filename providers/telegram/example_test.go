package telegram_test

import (
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/telegram"
)

// A provider for a custom channel.
func Example() {
	_ = os.Setenv("TELEGRAM_BOT_TOKEN", "123456:ABC-DEF")

	chat, err := telegram.New(telegram.Config{Token: os.Getenv("TELEGRAM_BOT_TOKEN")}) // from @BotFather
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{"TELEGRAM": chat}
	fmt.Println(len(providers))
	fmt.Println(telegram.Check([]byte(`{"title":"Hi"}`)))
	// Output:
	// 1
	// payload: text is required
}
