package notifyq

import (
	"context"
	"errors"
)

// RecordReports stores delivery reports in one transaction.
func (c *Client) RecordReports(context.Context, []Report) (RecordedReports, error) {
	return RecordedReports{}, errors.ErrUnsupported
}
