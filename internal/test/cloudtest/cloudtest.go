// Package cloudtest keeps the AWS and Google credential chains away from real metadata services during tests.
package cloudtest

import (
	"context"
	"net"
	"os"
	"strings"
	"sync"
)

// sink is a loopback port that never responds. Google's metadata look-up can be redirected, but not disabled.
var sink = sync.OnceValue(func() net.Listener {
	listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	return listener
})

// Environ returns the variables that isolate a child process.
func Environ() []string {
	address := sink().Addr().String()
	return []string{
		"AWS_EC2_METADATA_DISABLED=true", "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://" + address, "AWS_ENDPOINT_URL=http://" + address,
		"AWS_ENDPOINT_URL_STS=http://" + address, "AWS_ENDPOINT_URL_SESV2=http://" + address,
		"AWS_ENDPOINT_URL_SNS=http://" + address, "AWS_ENDPOINT_URL_SQS=http://" + address,
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull,
		"GCE_METADATA_HOST=" + address, "GOOGLE_APPLICATION_CREDENTIALS=" + os.DevNull,
	}
}

// Isolate replaces the cloud settings of this process with Environ. Call it before any test runs.
func Isolate() {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "GOOGLE_") {
			_ = os.Unsetenv(name)
		}
	}

	for _, entry := range Environ() {
		name, value, _ := strings.Cut(entry, "=")
		_ = os.Setenv(name, value)
	}
}
