package payload

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMerge(t *testing.T) {
	t.Parallel()
	into := map[string]any{"a": 1, "b": map[string]any{"c": 2, "d": 3}, "e": "x"}
	require.NoError(t, Merge(into, "own", []byte(`{"b":{"c":4,"f":12345678901234567890},"e":{"g":null}}`)))
	require.NoError(t, Merge(into, "own", []byte(`null`)))
	require.NoError(t, Merge(into, "own", nil))
	text, err := json.Marshal(into)
	require.NoError(t, err)
	require.Equal(t, `{"a":1,"b":{"c":4,"d":3,"f":12345678901234567890},"e":{"g":null}}`, string(text))
	require.EqualError(t, Merge(into, "own", []byte(`["canary"]`)), "payload: own must be an object")
}
