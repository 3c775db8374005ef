package store

// This file has what the pages of unsubscribe links read.

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
)

// ChosenAt returns when somebody last asked for e. It is zero if e only records a dead address.
func (e *Suppression) ChosenAt() time.Time {
	switch {
	case e.Undeliverable():
		return time.Time{}
	case e.repeatedAt.After(e.CreatedAt):
		return e.repeatedAt
	}
	return e.CreatedAt
}

// SuppressionsOfHash returns the unexpired entries of one address, in all tenants and channels.
func (s *Store) SuppressionsOfHash(ctx context.Context, q Querier, hash int64) ([]Suppression, error) {
	return collect(ctx, q, s.sql(suppressionsOfSQL), []any{[]int64{hash}}, scanSuppression)
}

var categoryTitleSQL = register(`
select coalesce(c.definition ->> 'Title', '') from @user_categories c where lower(c.name collate "C") = lower($1::text collate "C")`)

// CategoryTitle returns the title of a category of package users, in any case, or else "".
func (s *Store) CategoryTitle(ctx context.Context, q Querier, name string) (string, error) {
	var title string
	err := s.Query(ctx, q, s.sql(categoryTitleSQL), []any{name}, func(rows pgx.Rows) error { return scanOptional(rows, &title) })
	return title, err
}
