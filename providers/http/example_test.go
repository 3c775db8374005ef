package httpprovider_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	httpprovider "github.com/notifyq/notifyq/providers/http"
)

// Deliver a notification to your own gateway. In a service, pass the provider to notifyq.NewWorker, which calls Deliver.
func Example() {
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Println("key:", r.Header.Get("Idempotency-Key"))
		fmt.Printf("body: %s\n", body)
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"id":"sms-17"}`)
	}))
	defer gateway.Close()

	provider, err := httpprovider.New(httpprovider.Config{URL: gateway.URL})
	if err != nil {
		panic(err)
	}
	defer provider.CloseIdleConnections()

	receipt, err := provider.Deliver(context.Background(), notifyq.Delivery{
		Key:       uuid.MustParse("01990000-0000-7000-8000-000000000001"),
		Attempt:   1,
		Recipient: "+15550100",
		Channel:   notifyq.ChannelSMS,
		Payload:   json.RawMessage(`{"text":"Hello"}`),
	})
	if err != nil {
		panic(err)
	}

	fmt.Println("receipt:", receipt.ProviderID)
	// Output:
	// key: 01990000-0000-7000-8000-000000000001
	// body: {"deliveryKey":"01990000-0000-7000-8000-000000000001","attempt":1,"recipient":"+15550100","channel":"SMS","payload":{"text":"Hello"}}
	// receipt: sms-17
}
