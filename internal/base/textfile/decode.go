package textfile

import (
	"bytes"
	"io"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// EncodingError is the rule that invalid text breaks. It never contains the text.
type EncodingError string

func (e EncodingError) Error() string { return string(e) }

const (
	errCodePage EncodingError = "must be saved as UTF-8, not in a code page such as Windows-1252"
	errNUL      EncodingError = "must be saved as UTF-8; it has NUL bytes, as in UTF-32 or in UTF-16 without a byte order mark"
	errUTF16    EncodingError = "must be saved as UTF-8; its UTF-16 has an incomplete character"
)

// Decode returns the text of a file in UTF-8, or in UTF-16 with a byte order mark. With an [EncodingError], it returns the text
// before the fault.
func Decode(file []byte) ([]byte, error) {
	text, _, err := transform.Bytes(newDecoder(), file)
	if err == nil && !utf8.Valid(text) {
		return text[:bytes.IndexRune(text, utf8.RuneError)], errCodePage
	}
	return bytes.TrimLeft(text, "\uFEFF"), err // some tools add a second mark
}

// NewReader is like [Decode] for a stream, but passes on invalid UTF-8, so that the caller can read it in a code page.
func NewReader(r io.Reader) io.Reader { return transform.NewReader(r, newDecoder()) }

// decoder fails where its transformer would alter or misread the text.
type decoder struct{ transform.Transformer }

// The fallback is not the UTF-8 decoder, which silently replaces invalid bytes.
func newDecoder() decoder { return decoder{unicode.BOMOverride(transform.Nop)} }

func (d decoder) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	nDst, nSrc, err = d.Transformer.Transform(dst, src, atEOF)
	text := dst[:nDst]

	if i := bytes.IndexByte(text, 0); i >= 0 {
		return i, nSrc, errNUL
	}

	// The UTF-16 decoder replaces a lone surrogate or an odd last byte.
	if i := bytes.Index(text, []byte("\uFFFD")); i >= 0 && !endsWithText(src[:nSrc], text) {
		return i, nSrc, errUTF16
	}
	return nDst, nSrc, err
}

// endsWithText reports whether source ends with text, as it is or in UTF-16.
func endsWithText(source, text []byte) bool {
	little, _ := unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().Bytes(text) // accepts every byte
	big, _ := unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM).NewEncoder().Bytes(text)
	return bytes.HasSuffix(source, text) || bytes.HasSuffix(source, little) || bytes.HasSuffix(source, big)
}
