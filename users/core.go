package users

import (
	"context"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
)

type hiddenInternals = core.Hidden[clientInternals]

// clientInternals is what core.Of returns for a Client. Its methods serve CATEGORIES_FILE, and work on a zero Client.
//
//lint:ignore U1000 other packages reach it through core.Of
type clientInternals struct {
	AllTenants bool // see action.Options.AllTenants
}

// CheckDeclaration returns the mistakes in a declaration. Unlike Open, it accepts one without Via, which declares only a policy.
func (*clientInternals) CheckDeclaration(name string, declaration Declaration, channels []notifyq.Channel, d core.Deployment) []error {
	return declarationCheck{Deployment: d, channels: channels}.errors(name, declaration)
}

// Declare stores checked declarations as Open does. It does not enable users in queue.
func (*clientInternals) Declare(ctx context.Context, queue *notifyq.Client, all map[string]Declaration) error {
	return newClient(core.Of(queue).Pool, queue).declare(ctx, all)
}
