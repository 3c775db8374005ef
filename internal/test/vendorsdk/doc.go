// Package vendorsdk compares the providers and the AWS publisher with third-party clients.
//
// The providers' own tests use our mock servers, which would share any misreading of a vendor's API. Here, our provider
// and the official or most popular client send the same notification to a local recorder. The tests compare the
// requests and give both the same responses. A third-party library parses the SMTP messages.
//
// It is a separate module so that users of notifyq do not download these clients.
package vendorsdk
