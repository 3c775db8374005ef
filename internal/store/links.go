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

var linkCategorySQL = register(`
select coalesce((select c.definition ->> 'Title' from @user_categories c where c.name = n.category), ''),
       ` + IsEssentialSQL + `
  from (values ($1::text, $2::text)) n (tenant, category)`)

// LinkCategory is what a link's page says about its category.
type LinkCategory struct {
	Title     string // empty unless package users has declared one
	Essential bool
}

// ReadLinkCategory returns the zero value for an unknown category.
func (s *Store) ReadLinkCategory(ctx context.Context, q Querier, tenant, name string) (LinkCategory, error) {
	var c LinkCategory
	err := s.Query(ctx, q, s.sql(linkCategorySQL), []any{tenant, name}, func(rows pgx.Rows) error {
		return scanOptional(rows, &c.Title, &c.Essential)
	})
	return c, err
}
