package content

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func article(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, `<p class=\"item\">Grüße %d, 価格 %x</p>\n`, i, i*i*7919)
	}
	return b.String()
}

func TestPersonalizedBodiesShareTheirCommonParts(t *testing.T) {
	t.Parallel()
	var packer Packer
	for issue := range 2 { // the second has the same header and footer
		header := article(0, 200)
		body := article(5000*(issue+1), 5000*(issue+1)+1600)
		footer := article(200, 300)
		stored, size := Set{}, 0
		const recipients = 200
		for i := range recipients {
			payload := fmt.Appendf(nil, `{"subject":"For %d","html":"%sDear reader-%d,%s/unsubscribe/%x%s"}`, i, header, i%50, body, i*104729, footer)
			packed := packer.Pack("shop", Parsed{texts: [][]byte{payload}})
			maps.Copy(stored, packed.Own)
			got, err := packed.Unpack(stored)
			require.NoError(t, err)
			require.Equal(t, payload, got)
			size += len(packed.Encode())
		}
		require.Less(t, len(stored), 15)
		require.Less(t, size/recipients, 700)
	}
}

func TestPlainPayloadIsRecognizedWithoutAllocating(t *testing.T) {
	payload := []byte(`{"a":"$contentRef","b":[1,"$contentRef"],"c":"{\"$contentRef\":1}","{\"$contentRef":1}`)
	require.False(t, HasReference(payload))
	require.Zero(t, testing.AllocsPerRun(10, func() { HasReference(payload) }))
}

func FuzzPack(f *testing.F) {
	id := strings.Repeat("a", 64)
	for _, seed := range []string{
		`{"$contentRef":"` + id + `"}`, `[{ "$contentRef" : [{"text":"\"]"}, "` + id + `"] }]`, `{"a":1,"$contentRef":2}`,
		`["` + article(0, 60) + `\\","x` + article(0, 70) + `"]`, `[` + strings.Repeat(`"`+article(0, 30)+`",`, 40) + `1]`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		parsed, err := Parse(payload)
		if err != nil || !json.Valid(payload) || !utf8.Valid(payload) {
			return
		}
		packed := new(Packer).Pack("", parsed)
		for _, hash := range parsed.References {
			packed.Own[hash] = []byte("x")
			packed.Bytes++
		}
		manifest, err := Decode(packed.Encode())
		require.NoError(t, err)
		got, err := manifest.Unpack(packed.Own)
		require.NoError(t, err)
		require.True(t, json.Valid(got))
		if !HasReference(payload) {
			require.Equal(t, payload, got)
		}
	})
}

func TestIsTemplateFindsOnlyTheTopLevelMember(t *testing.T) {
	t.Parallel()
	for payload, want := range map[string]bool{
		`{"$notifyqTemplate":{"name":"a"}}`:              true,
		` { "a" : [1, "}"], "$notifyqTemplate" : null }`: true,
		`{"\u003c":1,"\u0024notifyqTemplate":{}}`:        true,
		`{"$notifyq\u0054emplate":{}}`:                   true,
		`{"$\u006eotifyqTemplate":{}}`:                   true,
		`{"a":{"$notifyqTemplate":{}}}`:                  false,
		`{"a":"\"$notifyqTemplate\":"}`:                  false,
		`{"$notifyqTemplates":{}}`:                       false,
		`{"$notifyqtemplate":{}}`:                        false,
		`["$notifyqTemplate"]`:                           false,
		`{"$notifyqTemplate`:                             false,
		`"\u00`:                                          false,
		``:                                               false,
	} {
		require.Equal(t, want, IsTemplate([]byte(payload)), payload)
	}
}
