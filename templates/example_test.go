package templates_test

import (
	"fmt"
	"testing/fstest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// Render a job's payload in the recipient's language. In a service, Set.Prepare does this in the worker.
func Example() {
	set, err := templates.New(templates.Config{FS: fstest.MapFS{ // or os.DirFS("templates")
		"shipped/sms.tmpl":    {Data: []byte(`{{define "text"}}Order {{.Data.order}} has shipped.{{end}}`)},
		"shipped/sms.de.tmpl": {Data: []byte(`{{define "text"}}Bestellung {{.Data.order}} ist unterwegs.{{end}}`)},
	}})
	if err != nil {
		panic(err)
	}

	for _, locale := range []string{"en", "de-CH"} {
		payload, err := templates.Payload("shipped", locale, map[string]string{"order": "1001"})
		if err != nil {
			panic(err)
		}

		rendered, err := set.Render(notifyq.Notification{Channel: notifyq.ChannelSMS, Payload: payload})
		if err != nil {
			panic(err)
		}
		fmt.Printf("%s\n", rendered)
	}

	// Output:
	// {"text":"Order 1001 has shipped."}
	// {"text":"Bestellung 1001 ist unterwegs."}
}
