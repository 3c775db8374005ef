package awsapi

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

func TestInvalidRegionIsRefused(t *testing.T) {
	t.Parallel()
	for _, region := range []string{"", "eu", "eu-central-1.example", "eu-central-1/", "EU-central-1"} {
		_, err := NewSigner(vendorapi.New("ses", nil, nil), "ses", region, nil)
		require.ErrorContains(t, err, "invalid ses Region: ")
	}
}
