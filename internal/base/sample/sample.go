// Package sample lets the preview show what templates.Set.Check renders, without making that a public method.
package sample

// Renderer returns the channel and payload of a template file with its directory's sample.json, alone or as a digest.
type Renderer func(file string, digest bool) (channel string, payload []byte, err error)

// Source is embedded in templates.Set. It exports no field or method, so it is invisible to users.
type Source struct{ render Renderer }

// NewSource returns a Source that renders with r.
func NewSource(r Renderer) Source { return Source{r} }

func (s *Source) renderer() Renderer { return s.render }

// Of returns the Renderer of a *templates.Set.
func Of(holder interface{ renderer() Renderer }) Renderer { return holder.renderer() }
