package content

// Inline packs a payload without moving any of its text into contents, where other jobs could share it.
func Inline(payload Parsed) *Packed {
	packed := &Packed{
		Manifest:   Manifest{Contents: append([]string{}, payload.References...)},
		Own:        Set{},
		References: payload.References,
	}

	for _, text := range payload.texts {
		packed.Texts = append(packed.Texts, string(text))
		packed.Bytes += len(text)
	}
	return packed
}

// WithoutTexts returns a manifest that has only the size and the contents of m.
func (m *Manifest) WithoutTexts() *Manifest {
	return &Manifest{Bytes: m.Bytes, Contents: m.Contents, Texts: make([]string, len(m.Texts))}
}
