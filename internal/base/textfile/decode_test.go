package textfile

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

func readByteByByte(file string) ([]byte, error) {
	return io.ReadAll(NewReader(iotest.OneByteReader(strings.NewReader(file))))
}

func TestValidTextIsUnchanged(t *testing.T) {
	t.Parallel()
	for _, e := range []encoding.Encoding{
		unicode.UTF8, unicode.UTF8BOM, unicode.UTF16(unicode.LittleEndian, unicode.UseBOM), unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		for _, want := range []string{"", "k", strings.Repeat("jörg 日本 😀 \uFFFD\r\n", 500)} {
			file, err := e.NewEncoder().String(want)
			require.NoError(t, err)

			text, err := Decode([]byte(file))
			require.NoError(t, err, e)
			require.Equal(t, want, string(text), e)

			text, err = readByteByByte(file)
			require.NoError(t, err, e)
			require.Equal(t, want, string(text), e)
		}
	}
}

func TestInvalidTextIsRefusedWithItsCause(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]EncodingError{
		"a\x00b\x00":                    errNUL,
		"\x00a\x00b":                    errNUL,
		"\xff\xfe\x00\x00a\x00\x00\x00": errNUL,
		"\x00\x00\xfe\xff\x00\x00\x00a": errNUL,
		"\xff\xfea\x00b":                errUTF16,
		"\xff\xfea\x00\x3d\xd8":         errUTF16,
		"\xff\xfe\x3d\xd8a\x00":         errUTF16,
		"\xfe\xff\xff\xfd\xde\x00\x00a": errUTF16,
		"j\xf6rg":                       errCodePage,
		"\uFEFFj\xf6rg":                 errCodePage,
	} {
		_, err := Decode([]byte(file))
		require.ErrorIs(t, err, want, "%q", file)

		text, err := readByteByByte(file)
		if want == errCodePage {
			require.NoError(t, err)
			require.Equal(t, "j\xf6rg", string(text))
		} else {
			require.ErrorIs(t, err, want, "%q", file)
		}
	}
}
