package content

import (
	"hash/maphash"
	"slices"
	"sync"
	"unicode/utf8"
)

const (
	maxSamples = 16
	// maxSampleBytes excludes large attachments, which are either identical or unrelated.
	maxSampleBytes = 512 << 10
)

// Packer packs payloads. It remembers samples of recent long strings, and cuts a similar string where it differs from
// the sample. Bodies that differ only in a greeting or a link therefore share the remaining contents. Unlike a delta
// against the first body, this never makes one job depend on another recipient's data, which may have to be erased.
//
// The zero value is ready to use, and is safe for concurrent use.
type Packer struct {
	mu      sync.Mutex
	samples []*sample // most recently used first
}

// sample holds the chunk hashes of one string. It is immutable.
type sample struct {
	tenant string
	chunks map[uint64]bool
}

type chunk struct {
	hash uint64
	size int
}

// split cuts text into pieces that alternately match and differ from the most similar sample.
func (p *Packer) split(tenant string, text []byte) [][]byte {
	if len(text) > maxSampleBytes {
		return [][]byte{text}
	}

	chunks := chunksOf(text)
	best, shared := p.closestSample(tenant, chunks)
	if shared >= minBytes {
		p.remember(best)
	}
	if len(text)-shared >= minBytes { // the new part may recur
		p.remember(newSample(tenant, chunks))
	}

	if shared < minBytes {
		return [][]byte{text}
	}

	// Cut out each run of matching chunks that is long enough to be stored as a content.
	var pieces [][]byte
	start := 0    // of the text that is in no piece yet
	runStart := 0 // the start of the latest matching chunks
	end := 0      // of the current chunk

	for i, c := range chunks {
		end += c.size
		if !best.chunks[c.hash] {
			runStart = end
			continue
		}

		endsRun := i+1 == len(chunks) || !best.chunks[chunks[i+1].hash]
		if endsRun && end-runStart >= minBytes && len(pieces) < maxContents {
			pieces = append(pieces, text[start:runStart], text[runStart:end])
			start = end
		}
	}

	return append(pieces, text[start:])
}

// closestSample returns the tenant's sample that shares the most bytes with chunks.
func (p *Packer) closestSample(tenant string, chunks []chunk) (best *sample, shared int) {
	p.mu.Lock()
	samples := slices.Clone(p.samples)
	p.mu.Unlock()

	for _, s := range samples {
		if s.tenant != tenant {
			continue
		}

		n := 0
		for _, c := range chunks {
			if s.chunks[c.hash] {
				n += c.size
			}
		}

		if n > shared {
			best = s
			shared = n
		}
	}

	return best, shared
}

func (p *Packer) remember(s *sample) {
	p.mu.Lock()
	defer p.mu.Unlock()
	others := slices.DeleteFunc(p.samples, func(o *sample) bool { return o == s })
	p.samples = slices.Insert(others[:min(len(others), maxSamples-1)], 0, s)
}

func newSample(tenant string, chunks []chunk) *sample {
	s := &sample{tenant: tenant, chunks: make(map[uint64]bool, len(chunks))}
	for _, c := range chunks {
		s.chunks[c.hash] = true
	}
	return s
}

var seed = maphash.MakeSeed()

// chunksOf cuts text between characters into chunks of about 40 bytes. A boundary depends on the eight bytes before it,
// so an insertion changes only nearby chunks.
func chunksOf(text []byte) []chunk {
	const (
		minChunk     = 8
		multiplier   = 0x9e3779b97f4a7c15 // Fibonacci hashing
		boundaryBits = 5                  // one position in 32 is a boundary
	)

	chunks := make([]chunk, 0, len(text)/32)
	var window uint64
	start := 0
	for i, b := range text {
		isBoundary := (window*multiplier)>>(64-boundaryBits) == 0
		if isBoundary && i-start >= minChunk && utf8.RuneStart(b) {
			chunks = append(chunks, newChunk(text[start:i]))
			start = i
		}
		window = window<<8 | uint64(b)
	}

	return append(chunks, newChunk(text[start:]))
}

func newChunk(text []byte) chunk {
	return chunk{hash: maphash.Bytes(seed, text), size: len(text)}
}
