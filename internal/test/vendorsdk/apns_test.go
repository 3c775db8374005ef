package vendorsdk

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/sideshow/apns2"
	"github.com/sideshow/apns2/payload"
	"github.com/sideshow/apns2/token"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/apns"
)

func TestAPNs(t *testing.T) {
	t.Parallel()
	r := record(t)
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	file := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	ours, err := apns.New(apns.Config{Key: string(file), KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ", Topic: "example.shop.app", URL: r.URL})
	require.NoError(t, err)
	parsed, err := token.AuthKeyFromBytes(file)
	require.NoError(t, err)
	theirs := apns2.NewTokenClient(&token.Token{AuthKey: parsed, KeyID: "ABC123DEFG", TeamID: "DEF123GHIJ"}).Production()
	theirs.HTTPClient = r.client()
	device := strings.Repeat("0a1b", 16)

	accepted := response{Status: 200, Header: map[string][]string{"Apns-Id": {key.String()}}}
	for shown, message := range map[string]*apns2.Notification{
		`"title":"Hi","body":"Grüße",`: {
			PushType: apns2.PushTypeAlert, Payload: payload.NewPayload().AlertTitle("Hi").AlertBody("Grüße"),
		},
		"": {PushType: apns2.PushTypeBackground, Priority: apns2.PriorityLow, Payload: payload.NewPayload().ContentAvailable()},
	} {
		message.Payload.(*payload.Payload).Custom("order", "17").Custom("notifyq", key.String())
		message.DeviceToken = device
		message.Topic = "example.shop.app"
		message.ApnsID = key.String()
		message.CollapseID = "order-17"
		message.Expiration = time.Now().Add(time.Hour)
		var id string
		want := r.sent(accepted, func() {
			receipt, err := theirs.PushWithContext(t.Context(), message)
			require.NoError(t, err)
			require.True(t, receipt.Sent())
			id = receipt.ApnsID
		})
		got, outcome := r.deliver(ours, device, `{`+shown+`"data":{"order":"17"},"collapseId":"order-17","ttl":3600}`, accepted)
		same(t, want, got, "Apns-Topic", "Apns-Push-Type", "Apns-Id", "Apns-Collapse-Id")
		require.Equal(t, want.Header.Get("Apns-Priority"), got.Header.Get("Apns-Priority"))
		require.InDelta(t, seconds(t, want), seconds(t, got), 60)
		require.Equal(t, apns.DefaultURL, "https://"+want.Host)
		require.Equal(t, id, outcome)
		for _, r := range []request{want, got} {
			bearer, found := strings.CutPrefix(r.Header.Get("Authorization"), "bearer ")
			require.True(t, found)
			read, err := jwt.Parse(bearer, func(*jwt.Token) (any, error) { return &private.PublicKey, nil }, jwt.WithIssuer("DEF123GHIJ"), jwt.WithIssuedAt())
			require.NoError(t, err)
			require.Equal(t, "ABC123DEFG", read.Header["kid"])
		}
	}

	failed := response{Status: 410, Body: `{"reason":"Unregistered","timestamp":1454948015990}`}
	var reason string
	r.sent(failed, func() {
		receipt, err := theirs.PushWithContext(t.Context(), &apns2.Notification{DeviceToken: device, Payload: payload.NewPayload()})
		require.NoError(t, err)
		reason = receipt.Reason
	})
	_, outcome := r.deliver(ours, device, `{"body":"Hi"}`, failed)
	require.Equal(t, "apns: 410 Gone: "+reason, outcome)
}

func seconds(t *testing.T, r request) int {
	t.Helper()
	at, err := strconv.Atoi(r.Header.Get("Apns-Expiration"))
	require.NoError(t, err)
	return at
}
