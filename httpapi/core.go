package httpapi

import (
	"reflect"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/wire/api"
)

type corePort = core.Port[coreDecoder]

// coreDecoder implements core.Decoder.
type coreDecoder struct{}

var _ core.Decoder[*Config, notifyq.Channel, *api.Policy, *notifyq.Policy] = coreDecoder{}

func (coreDecoder) Decode(cfg *Config, object []byte, into any, further []notifyq.Channel) []error {
	d := decoder{api: &apiHandler{cfg: *cfg}, channels: further, exhaustive: true}
	d.decodeObject("", "", object, reflect.ValueOf(into).Elem())

	var errs []error
	for _, broken := range d.fieldErrors {
		errs = append(errs, &notifyq.InvalidError{Field: broken.Field, Rule: broken.Rule})
	}
	return errs
}

func (coreDecoder) Policy(body *api.Policy) *notifyq.Policy {
	policy := &notifyq.Policy{}
	applyPolicy(body, policy)
	return policy
}
