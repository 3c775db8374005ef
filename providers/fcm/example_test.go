package fcm_test

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/fcm"
)

// A provider for the PUSH channel.
func Example() {
	example := exampleFile()
	defer func() { _ = os.RemoveAll(filepath.Dir(example)) }()

	_ = os.Setenv("FCM_SERVICE_ACCOUNT", example)

	file, err := os.ReadFile(os.Getenv("FCM_SERVICE_ACCOUNT")) // service-account.json from the Firebase console
	if err != nil {
		log.Fatal(err)
	}

	push, err := fcm.New(fcm.Config{ServiceAccount: string(file)})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelPush: push}
	fmt.Println(len(providers))
	fmt.Println(fcm.Check([]byte(`{"title":7}`)))
	// Output:
	// 1
	// payload: title must be a string
}

// exampleFile generates a stand-in for a key file from Google.
func exampleFile() string {
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	der, _ := x509.MarshalPKCS8PrivateKey(key)
	text, _ := json.Marshal(map[string]string{
		"project_id":   "shop",
		"client_email": "push@shop.example",
		"private_key":  string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
	})

	folder, _ := os.MkdirTemp("", "")
	name := filepath.Join(folder, "service-account.json")
	_ = os.WriteFile(name, text, 0o600)
	return name
}
