package core

import "context"

// This file lets CATEGORIES_FILE use the decoder of package httpapi, and the checks and rules of users.Open.

// Deployment is what a declaration is checked against, besides the channels.
type Deployment struct {
	Templates Templates // nil without templates
	HasURL    bool      // links have an address to lead to
	Terms     Terms
}

// Terms names settings in errors, as their reader knows them.
type Terms struct {
	URL           string // such as "Config.URL"
	Templates     string
	NoticeField   string // the field of a notice that selects its template
	ExpireAfter   string
	NotInChannels string // follows "which is"
}

// Declarer is the adapter of *users.Client.
type Declarer[Queue, Declaration, Channel any] interface {
	Check(string, Declaration, []Channel, Deployment) []error
	Declare(context.Context, Queue, map[string]Declaration) error
}

// CheckDeclaration returns the mistakes in a users.Declaration. Unlike users.Open, it accepts one without Via, which declares only
// a policy. C is *users.Client.
func CheckDeclaration[C hasPort[A], A Declarer[Queue, Declaration, Channel], Queue, Declaration, Channel any](
	name string, declaration Declaration, channels []Channel, d Deployment,
) []error {
	var adapter A
	return adapter.Check(name, declaration, channels, d)
}

// Declare stores checked declarations as users.Open does. It does not enable users in queue. C is *users.Client.
func Declare[C hasPort[A], A Declarer[Queue, Declaration, Channel], Queue, Declaration, Channel any](
	ctx context.Context, queue Queue, all map[string]Declaration,
) error {
	var adapter A
	return adapter.Declare(ctx, queue, all)
}

// Decoder is the adapter of *httpapi.Config.
type Decoder[Config, Channel, Body, Policy any] interface {
	Decode(Config, []byte, any, []Channel) []error
	Policy(Body) Policy
}

// Decode fills a pointer to a struct from a JSON object, as a route of an API with cfg would. It returns every field error. The
// object may name further channels. C is *httpapi.Config.
func Decode[C hasPort[A], A Decoder[C, Channel, Body, Policy], Channel, Body, Policy any](
	cfg C, object []byte, into any, further ...Channel,
) []error {
	var adapter A
	return adapter.Decode(cfg, object, into, further)
}

// PolicyOf converts a policy that [Decode] has filled. C is *httpapi.Config.
func PolicyOf[C hasPort[A], A Decoder[C, Channel, Body, Policy], Channel, Body, Policy any](body Body) Policy {
	var adapter A
	return adapter.Policy(body)
}
