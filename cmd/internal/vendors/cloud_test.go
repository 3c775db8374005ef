package vendors

import "github.com/notifyq/notifyq/internal/test/cloudtest"

func init() { cloudtest.Isolate() }
