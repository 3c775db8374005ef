package aws

import (
	"fmt"
	"net/http"
)

// service has what differs between SQS and SNS.
type service struct {
	name            string // in URLs, host names and signatures
	noun            string // what it publishes to
	action          string // the permission to publish
	maxNameBytes    int
	defaultMaxBytes int

	// address returns how requests name a queue or topic.
	address func(region, account, name string) string

	// publish and describe build requests. The second one writes nothing.
	publish  func(address string, m *message) request
	describe func(address string) request
}

// request is a call of either API.
type request struct {
	header http.Header
	body   []byte

	// confirm fails unless the body of a successful response is the service's own answer to this request.
	confirm func(body []byte) error
}

func (s *service) isName(name string) bool {
	return len(name) <= s.maxNameBytes && nameForm.MatchString(name)
}

func (s *service) nameRule() string {
	return fmt.Sprintf("a %s's name of up to %d letters, digits, hyphens and underscores, with .fifo for FIFO", s.noun, s.maxNameBytes)
}
