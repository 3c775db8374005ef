package ses_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/ses"
)

// A provider for the EMAIL channel.
func Example() {
	_ = os.Setenv("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE")
	_ = os.Setenv("AWS_SECRET_ACCESS_KEY", "123")

	email, err := ses.New(ses.Config{
		Region:           "eu-central-1",
		From:             "Shop <no-reply@shop.example>", // a verified sender
		ConfigurationSet: "shop",                         // reports bounces, and mail that SES drops
	})
	if err != nil {
		log.Fatal(err)
	}

	providers := map[notifyq.Channel]notifyq.Provider{notifyq.ChannelEmail: email}
	fmt.Println(len(providers))
	fmt.Println(ses.Check([]byte(`{"subject":"Hi"}`)))
	// Output:
	// 1
	// payload: text or html is required
}

// Use IAM role credentials from the AWS SDK or another source.
func Example_role() {
	var role sdk
	email, err := ses.New(ses.Config{
		Region: "eu-central-1",
		From:   "no-reply@shop.example",
		Credentials: func(ctx context.Context) (id, secret, session string, err error) {
			key, err := role.Retrieve(ctx) // the Credentials of the SDK's aws.Config
			if err != nil {
				return "", "", "", err
			}
			return key.AccessKeyID, key.SecretAccessKey, key.SessionToken, nil
		},
	})

	fmt.Println(email != nil, err)
	// Output: true <nil>
}

// sdk is a stand-in for an aws.CredentialsProvider.
type sdk struct{}

type credentials struct{ AccessKeyID, SecretAccessKey, SessionToken string }

func (sdk) Retrieve(context.Context) (credentials, error) { return credentials{}, nil }
