package content

import "bytes"

const (
	// minBytes is the size below which text stays in the manifest.
	minBytes = 1024
	// maxContents stops further splitting, which keeps manifests small.
	maxContents = 32
)

// Packed is a payload in the form in which it is stored.
type Packed struct {
	Manifest
	Own        Set      // contents cut from the payload, which they alias
	References []string // contents that the caller has stored; Pack does not include them in Bytes
}

// Pack moves the long strings of a payload into contents.
func (p *Packer) Pack(tenant string, payload Parsed) *Packed {
	packed := &Packed{
		Manifest:   Manifest{Contents: []string{}, Texts: []string{""}},
		Own:        Set{},
		References: payload.References,
	}

	for i, text := range payload.texts {
		for len(packed.Contents) < maxContents {
			start, end := longString(text)
			if start == end {
				break
			}

			packed.addText(tenant, text[:start])
			for _, piece := range p.split(tenant, text[start:end]) {
				packed.addText(tenant, piece)
			}
			text = text[end:]
		}

		packed.addText(tenant, text)
		if i < len(payload.References) {
			packed.addContent(payload.References[i])
		}
	}

	return packed
}

func (p *Packed) addText(tenant string, text []byte) {
	p.Bytes += len(text)
	if len(text) < minBytes {
		p.Texts[len(p.Texts)-1] += string(text)
		return
	}

	hash := Hash(tenant, text)
	p.Own[hash] = text
	p.addContent(hash)
}

func (p *Packed) addContent(hash string) {
	p.Contents = append(p.Contents, hash)
	p.Texts = append(p.Texts, "")
}

// longString returns the first run of at least minBytes that an unescaped quote ends, or an empty range.
func longString(text []byte) (start, end int) {
	for ; ; end++ {
		i := bytes.IndexByte(text[end:], '"')
		if i < 0 {
			return 0, 0
		}

		end += i
		if backslashes := end - len(bytes.TrimRight(text[:end], `\`)); backslashes%2 == 1 {
			continue
		}
		if end-start >= minBytes {
			return start, end
		}

		start = end + 1
	}
}
