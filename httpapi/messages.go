package httpapi

import (
	"encoding/json"
	"reflect"

	"github.com/danielgtaylor/huma/v2"
)

// These types document the payloads of package message, without their aliases. A test keeps the two consistent.

type emailMessageBody struct {
	From        addressSchema         `json:"from,omitempty" doc:"Replaces the configured sender, if the server allows this address"`
	Cc          addressListSchema     `json:"cc,omitempty" doc:"At most 49 addresses together with bcc"`
	Bcc         addressListSchema     `json:"bcc,omitempty"`
	ReplyTo     addressListSchema     `json:"replyTo,omitempty" doc:"At most 10 addresses"`
	Subject     string                `json:"subject,omitempty" maxLength:"1000" doc:"Required unless there is a template"`
	Text        contentSchema         `json:"text,omitempty" doc:"The plain-text body. An email needs text, html or a template"`
	HTML        contentSchema         `json:"html,omitempty" doc:"The HTML body"`
	Headers     map[string]string     `json:"headers,omitempty" maxProperties:"20" doc:"Extra headers, such as List-Unsubscribe"`
	Attachments []emailAttachmentBody `json:"attachments,omitempty" maxItems:"20"`
	Template    emailTemplateBody     `json:"template,omitempty" doc:"A template that is stored at the vendor"`
}

type emailAddressBody struct {
	Name  string `json:"name,omitempty" maxLength:"320"`
	Email string `json:"email" maxLength:"254" example:"billing@example.com"`
}

type emailAttachmentBody struct {
	Name      string        `json:"name" minLength:"1" maxLength:"200" example:"invoice.pdf"`
	Type      string        `json:"type,omitempty" maxLength:"255" doc:"A media type with optional parameters. By default, the name's extension determines it"`
	Content   contentSchema `json:"content" doc:"The file in base64"`
	ContentID string        `json:"contentId,omitempty" maxLength:"100" doc:"Makes the file an inline image. With logo, the HTML refers to it as cid:logo"`
}

type emailTemplateBody struct {
	ID        string     `json:"id" minLength:"1" maxLength:"255"`
	Variables jsonObject `json:"variables,omitempty"`
}

type smsMessageBody struct {
	Text string `json:"text" minLength:"1" doc:"The maximum length depends on the provider"`
}

type pushMessageBody struct {
	Title        string               `json:"title,omitempty"`
	Body         string               `json:"body,omitempty" doc:"Omit both title and body for a silent message"`
	Data         map[string]string    `json:"data,omitempty" doc:"Passed to the app. The key notifyq is reserved"`
	CollapseID   string               `json:"collapseId,omitempty" maxLength:"64" doc:"The device shows only the latest message with this ID"`
	TTL          int                  `json:"ttl,omitempty" minimum:"0" maximum:"2419200" doc:"Number of seconds to store the message for an offline device"`
	Subscription pushSubscriptionBody `json:"subscription,omitempty" doc:"The browser's PushSubscription. Web Push requires it"`
	FCM          jsonObject           `json:"fcm,omitempty" doc:"Merged into the FCM message"`
	APNs         jsonObject           `json:"apns,omitempty" doc:"Merged into the APNs payload"`
	WebPush      jsonObject           `json:"webpush,omitempty" doc:"Merged into the Web Push payload"`
}

// pushSubscriptionBody has no required members, so that it matches the DOM's PushSubscriptionJSON.
type pushSubscriptionBody struct {
	Endpoint       string            `json:"endpoint,omitempty" doc:"Defaults to the recipient"`
	ExpirationTime float64           `json:"expirationTime,omitempty" doc:"Ignored"`
	Keys           map[string]string `json:"keys,omitempty" doc:"Must contain p256dh and auth"`
}

// templatedMessageBody documents the payload that package templates renders.
type templatedMessageBody struct {
	_        struct{}              `additionalProperties:"true"`
	Template templateReferenceBody `json:"$notifyqTemplate" doc:"Renders the message from one of the server's templates. The payload's other members, such as attachments, are kept"`
}

type templateReferenceBody struct {
	Name     string           `json:"name" minLength:"1" maxLength:"255" example:"billing/invoice" doc:"The template's directory"`
	Locale   string           `json:"locale,omitempty" maxLength:"64" example:"de-CH" doc:"A language tag, which selects the file in the nearest language"`
	Data     jsonObject       `json:"data,omitempty" doc:"The template's variables"`
	DataJSON contentSchema    `json:"dataJSON,omitempty" doc:"Instead of data: the object as a string, so that one content reference can hold all variables"`
	User     templateUserBody `json:"user,omitempty" doc:"What the template sees as .User"`
}

type templateUserBody struct {
	ID      string `json:"id,omitempty"`
	Name    string `json:"name,omitempty"`
	Lenient bool   `json:"lenient,omitempty" doc:"Accepts the job even if it cannot be rendered. It then waits for a template that fits it"`
}

type contentReferenceBody struct {
	Ref contentPartsSchema `json:"$contentRef" doc:"The ID of stored content, or IDs and texts to concatenate"`
}

type contentTextBody struct {
	Text string `json:"text"`
}

type jsonObject map[string]json.RawMessage

// These types implement huma.SchemaProvider, because struct tags cannot describe a union.
type (
	payloadSchema      struct{}
	addressSchema      struct{}
	addressListSchema  struct{}
	contentSchema      struct{}
	contentPartsSchema struct{}
)

func (payloadSchema) Schema(r huma.Registry) *huma.Schema {
	return anyOf(
		component[emailMessageBody](r),
		component[smsMessageBody](r),
		component[pushMessageBody](r),
		component[templatedMessageBody](r),
	)
}

// documentCustomPayloads lets payloads be any JSON value. Each has its own schema for that, to keep the Go name that
// oapi-codegen gave it in earlier releases.
func (a *apiHandler) documentCustomPayloads() {
	schemas := a.schemas().Map()
	for _, owner := range []string{"Notification", "Fallback"} {
		name := "Custom" + owner + "Payload"
		schemas[name] = &huma.Schema{
			Description: "Any JSON value that the channel's provider accepts",
			Extensions:  map[string]any{"x-go-name": owner + "Payload3"},
		}

		payload := schemas[owner].Properties["payload"]
		payload.AnyOf = append(payload.AnyOf, &huma.Schema{Ref: "#/components/schemas/" + name})
		documentGeneralType(payload)
	}
}

func (addressSchema) Schema(r huma.Registry) *huma.Schema {
	return anyOf(&huma.Schema{Type: huma.TypeString, Examples: []any{"Billing <billing@example.com>"}}, component[emailAddressBody](r))
}

func (addressListSchema) Schema(r huma.Registry) *huma.Schema {
	address := addressSchema{}.Schema(r)
	return anyOf(address, &huma.Schema{Type: huma.TypeArray, Items: address})
}

func (contentSchema) Schema(r huma.Registry) *huma.Schema {
	return anyOf(&huma.Schema{Type: huma.TypeString}, component[contentReferenceBody](r))
}

func (contentPartsSchema) Schema(r huma.Registry) *huma.Schema {
	id := &huma.Schema{Type: huma.TypeString}
	return anyOf(id, &huma.Schema{Type: huma.TypeArray, Items: anyOf(id, component[contentTextBody](r))})
}

// component registers T's schema and returns a reference to it.
func component[T any](r huma.Registry) *huma.Schema {
	return r.Schema(reflect.TypeFor[T](), true, "")
}
