// Package emailapi sends email through a vendor's HTTP API, one at a time or in batches.
package emailapi

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Account holds the settings that every vendor has.
type Account struct {
	From       string
	Senders    *message.Senders
	URL        string
	DefaultURL string
}

// Vendor describes an email API.
type Vendor struct {
	Limits Limits

	// Request returns the request that sends m. It may add warnings to m.
	Request func(ctx context.Context, baseURL string, m *email.Message) (*http.Request, error)

	// Accepted optionally checks a successful response for recipients that the vendor skipped.
	Accepted func(body []byte, m *email.Message) error

	// NoCodes is set if the vendor has no error codes, so that the HTTP status is stored instead.
	NoCodes bool

	Batches Batches
}

// Client sends email through one account. It is safe for concurrent use.
type Client struct {
	api     *vendorapi.API
	vendor  Vendor
	sender  email.Sender
	baseURL func() string // a function, so that printing a Client does not show the URL
}

// New validates account and returns a Client that uses api.
func New(api *vendorapi.API, account Account, vendor Vendor) (*Client, error) {
	from, err := email.ParseSender(account.From)
	if err != nil {
		return nil, api.Invalid("From", err.Error())
	}

	baseURL, err := api.Endpoint(account.URL, account.DefaultURL)
	if err != nil {
		return nil, err
	}

	if b := vendor.Batches; b.Size < 0 || b.Size > b.MaxSize {
		return nil, api.Invalid("BatchSize", fmt.Sprintf("must be between 0 and %d", b.MaxSize))
	}

	if api.Message == nil {
		api.Message = vendorapi.ErrorMessage
	}

	return &Client{
		api:     api,
		vendor:  vendor,
		sender:  email.Sender{From: from, Allowed: account.Senders},
		baseURL: func() string { return baseURL },
	}, nil
}

// CloseIdleConnections closes the idle connections of the default transport.
func (c *Client) CloseIdleConnections() { c.api.Transport.CloseIdleConnections() }

// Deliver implements notifyq.Provider.
func (c *Client) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	m, err := c.prepare(d)
	if err != nil {
		return notifyq.Receipt{}, err
	}

	receipt, err := c.send(ctx, d, m)
	if err != nil {
		return notifyq.Receipt{}, c.markIfBatching(err)
	}
	return receipt, nil
}

func (c *Client) prepare(d notifyq.Delivery) (*email.Message, error) {
	limits := c.vendor.Limits

	// A legacy job was scheduled without the limits on content, so leave those to the vendor.
	if d.Legacy {
		limits = Limits{Vendor: limits.Vendor, ASCII: limits.ASCII}
	}

	m, err := email.Prepare(d, c.sender, limits.check)
	if err != nil {
		return nil, notifyq.Permanent(fmt.Errorf("%s: %w", c.api.Name, err))
	}
	if limits.ASCII && !mailaddr.IsASCII(m.To.Email) {
		return nil, notifyq.Permanent(fmt.Errorf("%s: recipient %s", c.api.Name, limits.asciiRule()))
	}

	return &m, nil
}

func (c *Client) send(ctx context.Context, delivery notifyq.Delivery, msg *email.Message) (notifyq.Receipt, error) {
	reply, err := c.api.Send(ctx, vendorapi.MaxResponseBytes, func(ctx context.Context) (*http.Request, error) {
		return c.vendor.Request(ctx, c.baseURL(), msg)
	})
	if err != nil {
		return notifyq.Receipt{}, err
	}
	return c.handleReply(ctx, delivery, msg, reply)
}

// handleReply returns the outcome of reply. If the vendor rejected the whole email because of a cc or bcc address, nothing
// was sent, so handleReply sends it again without that address.
func (c *Client) handleReply(ctx context.Context, delivery notifyq.Delivery, msg *email.Message, reply vendorapi.Reply) (notifyq.Receipt, error) {
	receipt, err := c.classify(reply, delivery)
	if err != nil {
		if c.MaxBatch() > 1 && notifyq.IsTransient(err) {
			return notifyq.Receipt{}, withoutDeduplication(err, reply.Status)
		}
		if c.dropRefusedCopies(msg, reply, err) {
			return c.send(ctx, delivery, msg)
		}
		return notifyq.Receipt{}, err
	}

	if c.vendor.Accepted != nil {
		if err := c.vendor.Accepted(reply.Body, msg); err != nil {
			return notifyq.Receipt{}, err
		}
	}

	receipt.Warning = msg.Warning
	return receipt, nil
}

// dropRefusedCopies removes the cc and bcc addresses that caused a refusal, and reports whether there were any.
func (c *Client) dropRefusedCopies(m *email.Message, reply vendorapi.Reply, refusal error) bool {
	// The SES sandbox reports an unverified recipient as a configuration error.
	mayBeUnverified := notifyq.IsMisconfigured(refusal) && reply.Status == http.StatusBadRequest
	if !notifyq.IsPermanent(refusal) && !mayBeUnverified {
		return false
	}

	refused := refusedCopies(reply.Body, m)
	for _, address := range refused {
		m.Drop(address, fmt.Sprintf("%s error %s", c.api.Name, notifyq.CodeOf(refusal)))
	}
	return len(refused) > 0
}

// classify stores the vendor's own code. A response table may use a more specific one, such as "300.Sender".
func (c *Client) classify(reply vendorapi.Reply, d notifyq.Delivery) (notifyq.Receipt, error) {
	receipt, err := c.api.Classify(reply, d, time.Now())
	if err != nil {
		code, _, _ := strings.Cut(notifyq.CodeOf(err), ".")
		if code == "" || c.vendor.NoCodes {
			code = strconv.Itoa(reply.Status)
		}
		return notifyq.Receipt{}, notifyq.WithCode(err, code)
	}
	return receipt, nil
}
