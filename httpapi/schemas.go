package httpapi

import (
	"fmt"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
)

// documentOptional marks the optional members of a request as nullable, at every level. It also moves their defaults
// into the description, because openapi-typescript makes a member with a default required. It is idempotent.
func documentOptional(r huma.Registry, s *huma.Schema) {
	if s == nil {
		return
	}
	if s.Ref != "" {
		s = r.SchemaFromRef(s.Ref)
	}
	if s.Default != nil {
		s.Description = strings.TrimPrefix(fmt.Sprintf("%s. Defaults to %v", s.Description, s.Default), ". ")
		s.Default = nil
	}
	documentOptional(r, s.Items)
	for _, alternative := range s.AnyOf {
		documentOptional(r, alternative)
	}
	for name, member := range s.Properties {
		documentOptional(r, member)
		if !slices.Contains(s.Required, name) {
			allowNull(member)
		}
	}
}

func allowNull(s *huma.Schema) {
	if s.Ref != "" {
		s.Ref, s.AnyOf = "", []*huma.Schema{{Ref: s.Ref}}
	}
	if s.AnyOf != nil && s.AnyOf[len(s.AnyOf)-1].Type != "null" {
		s.AnyOf = append(s.AnyOf, &huma.Schema{Type: "null"})
	}
	if s.Enum != nil && !slices.Contains(s.Enum, nil) {
		s.Enum = append(s.Enum, nil)
	}
	s.Nullable = s.Type != ""
}

func anyOf(schemas ...*huma.Schema) *huma.Schema { return &huma.Schema{AnyOf: schemas} }
