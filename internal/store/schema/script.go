package schema

// Script lets notifyqtest give migrate.Up a script of the final schema, without public API. migrate.Options embeds it under an
// unexported alias. It works like core.Hidden, which migrate cannot import.
type Script struct{ text string }

func (s *Script) script() *string { return &s.text }

// ScriptOf returns the script that is hidden in v.
func ScriptOf(v interface{ script() *string }) *string { return v.script() }
