package vendorhttp_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/vendorhttp"
)

// Send a request in a provider's Deliver method, and refine the error with the vendor's own code.
func ExampleSend() {
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"code":"opted_out","message":"The number +15550100 has replied STOP"}`)
	}))
	defer vendor.Close()

	d := notifyq.Delivery{Recipient: "+15550100", Payload: []byte(`{"text":"Hello"}`)}
	req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, vendor.URL, bytes.NewReader(d.Payload))
	if err != nil {
		panic(err)
	}

	resp, err := vendorhttp.Send(http.DefaultTransport, req, d)
	if bytes.Contains(resp.Body, []byte(`"opted_out"`)) {
		err = notifyq.Suppress(err, notifyq.SuppressionStop)
	}

	fmt.Println(err)
	fmt.Println(notifyq.IsPermanent(err), notifyq.SuppressionOf(err))
	// Output:
	// vendor: 400 Bad Request: The number … has replied STOP
	// true stop
}
