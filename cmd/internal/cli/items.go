package cli

import (
	"context"
	"encoding/json"
	"net/url"
)

// allPages returns the items of every page of a list.
func (s *session) allPages(ctx context.Context, path string, query url.Values) (all []json.RawMessage, err error) {
	for {
		var page struct {
			Items      []json.RawMessage
			NextCursor string
		}
		if _, err := s.get(ctx, path+"?"+query.Encode(), &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Items...); page.NextCursor == "" {
			return all, nil
		}
		query.Set("cursor", page.NextCursor)
	}
}

// printItems prints a list as JSON lines or as a table. none is the message for an empty list.
func printItems[T any](s *session, list []json.RawMessage, none string, header []column, row func(*T) []string) error {
	if len(list) == 0 {
		s.warn(none)
	}
	var rows [][]string
	for _, raw := range list {
		if s.json {
			if err := s.object(raw); err != nil {
				return err
			}
			continue
		}
		var item T
		if err := json.Unmarshal(raw, &item); err != nil {
			return err
		}
		rows = append(rows, row(&item))
	}
	if rows != nil {
		s.table(header, rows)
	}
	return nil
}
