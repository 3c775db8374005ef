package apns_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/apns"
)

// A provider for the PUSH channel.
func Example() {
	_ = os.Setenv("APNS_KEY", exampleKey())

	push, err := apns.New(apns.Config{
		Key:    os.Getenv("APNS_KEY"), // the contents of AuthKey_ABC123DEFG.p8
		KeyID:  "ABC123DEFG",
		TeamID: "DEF123GHIJ",
		Topic:  "example.shop.app", // the app's bundle id
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelPush: push}
	fmt.Println(len(providers))
	fmt.Println(apns.Check([]byte(`{"body":"Hi","data":{"aps":"x"}}`)))
	// Output:
	// 1
	// payload: data must not have the member aps
}

// exampleKey generates a stand-in for a key from Apple.
func exampleKey() string {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}
