package reports_test

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/reports"
)

var client *notifyq.Client

func ExampleNew() {
	handler, err := reports.New(reports.Config{
		Client:        client,
		ResendSecrets: []string{os.Getenv("RESEND_WEBHOOK_SECRET")},
	})
	if err != nil {
		log.Fatal(err)
	}

	http.Handle("/reports/", handler) // Resend posts to /reports/resend
}

// printer stands for a *notifyq.Client, which stores the reports.
type printer struct{}

func (printer) RecordReports(_ context.Context, received []notifyq.Report) (notifyq.RecordedReports, error) {
	for _, r := range received {
		fmt.Println(r.Kind, r.Address, r.Code)
	}

	return notifyq.RecordedReports{}, nil
}

// Receive a bounce from a custom provider. A request with the wrong token is refused.
func Example() {
	const token = "a-long-random-token"
	handler, err := reports.New(reports.Config{Client: printer{}, GenericTokens: []string{token}})
	if err != nil {
		log.Fatal(err)
	}

	for _, presented := range []string{"wrong", token} {
		body := strings.NewReader(`{"kind":"bounced","channel":"EMAIL","address":"gone@example.com","code":"5.1.1"}`)
		r := httptest.NewRequest(http.MethodPost, "/reports/generic", body)
		r.Header.Set("Authorization", "Bearer "+presented)

		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		fmt.Println(w.Code, http.StatusText(w.Code))
	}

	// Output:
	// 401 Unauthorized
	// bounced gone@example.com 5.1.1
	// 200 OK
}
