package brand

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryColorHasAReadableShade(t *testing.T) {
	t.Parallel()
	require.InDelta(t, 4.54, contrast("#767676", white), 0.01)
	require.Equal(t, "#1a56db", Brand{Color: "#1a56db"}.ReadableOn(white), "a readable color is kept")

	for i := 0; i < 1<<12; i += 7 {
		b := Brand{Color: fullColor(fmt.Sprintf("%03x", i))}
		for _, background := range []string{"#eceef2", "#272e39"} {
			require.GreaterOrEqual(t, contrast(b.ReadableOn(background), background), textContrast, b.Color)
		}
	}
}
