package devdb

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	_ "embed"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// stubServer has empty programs, packaged like the real ones.
//
//go:embed testdata/server.txz
var stubServer []byte

// mirror is a Maven repository on loopback.
type mirror struct {
	*httptest.Server
	files     map[string][]byte // by what follows the archive's path
	downloads atomic.Int64
	failures  map[string]chan http.HandlerFunc // each answers one request for that file
}

func newMirror(t *testing.T, txz []byte) *mirror {
	t.Helper()
	var jar bytes.Buffer
	packed := zip.NewWriter(&jar)
	file, err := packed.CreateHeader(&zip.FileHeader{Name: "postgres.txz"})
	require.NoError(t, err)
	_, err = file.Write(txz)
	require.NoError(t, err)
	require.NoError(t, packed.Close())
	m := &mirror{files: map[string][]byte{
		"":        jar.Bytes(),
		".sha256": fmt.Appendf(nil, "%x", sha256.Sum256(jar.Bytes())),
		".sha1":   fmt.Appendf(nil, "%x  postgres.jar\n", sha1.Sum(jar.Bytes())),
	}}
	m.Server = httptest.NewServer(m)
	t.Cleanup(m.Close)
	return m
}

func (m *mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	suffix := strings.TrimPrefix(r.URL.Path, artifactPath())
	if suffix == "" {
		m.downloads.Add(1)
	}
	select {
	case fail := <-m.failures[suffix]:
		fail(w, r)
		return
	default:
	}
	if file, ok := m.files[suffix]; ok {
		_, _ = w.Write(file)
		return
	}
	http.NotFound(w, r)
}

// failFirst must be called before the first request.
func (m *mirror) failFirst(suffix string, failures ...http.HandlerFunc) {
	queue := make(chan http.HandlerFunc, len(failures))
	for _, fail := range failures {
		queue <- fail
	}
	m.failures = map[string]chan http.HandlerFunc{suffix: queue}
}

func answer(status int, retryAfter string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", retryAfter)
		w.WriteHeader(status)
	}
}

// downloadFrom returns a download that must not try again.
func downloadFrom(t *testing.T, url string) download {
	return download{
		repository: url, cache: filepath.Join(t.TempDir(), "new", "cache"), progress: io.Discard,
		after: func(time.Duration) <-chan time.Time {
			t.Error("the download tries again")
			return time.After(0)
		},
	}
}

func TestConcurrentCallersShareOneDownload(t *testing.T) {
	t.Parallel()
	m := newMirror(t, stubServer)
	d := downloadFrom(t, m.URL)
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			bin, err := d.binaries(t.Context())
			assert.NoError(t, err)
			assert.FileExists(t, filepath.Join(bin, "postgres"))
			assert.FileExists(t, filepath.Join(bin, "..", "lib", "alias"), "a hard link")
		})
	}
	callers.Wait()
	if runtime.GOOS != "windows" { // see lockDir
		require.EqualValues(t, 1, m.downloads.Load())
	}
	require.Equal(t, []string{filepath.Join(d.cache, downloadVersion)}, entries(t, d.cache))

	m.Close()
	_, err := d.binaries(t.Context())
	require.NoError(t, err, "the cache works offline")
}

func TestDownloadAcceptsARepositoryWithoutSHA256(t *testing.T) {
	t.Parallel()
	m := newMirror(t, stubServer)
	delete(m.files, ".sha256")
	_, err := downloadFrom(t, m.URL+"/").binaries(t.Context())
	require.NoError(t, err)
}

func TestFailedDownloadIsExplainedAndLeavesNothing(t *testing.T) {
	t.Parallel()
	for want, damage := range map[string]func(m *mirror){
		"check the network, or set " + mirrorVariable: func(m *mirror) { m.URL = "http://127.0.0.1:0" },
		".jar: 404 Not Found":                         func(m *mirror) { clear(m.files) },
		"does not match its checksum":                 func(m *mirror) { m.files[""][100]++ },
		"get the checksum":                            func(m *mirror) { m.files = map[string][]byte{"": m.files[""]} },
		"unpack":                                      func(m *mirror) { m.files = newMirror(t, stubServer[:len(stubServer)/2]).files },
	} {
		m := newMirror(t, stubServer)
		damage(m)
		d := downloadFrom(t, strings.Replace(m.URL, "//", "//user:canary@", 1))
		_, err := d.binaries(t.Context())
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "canary")
		require.Empty(t, entries(t, d.cache), want)
	}
}

func TestDownloadTriesAgainAfterATemporaryFailure(t *testing.T) {
	t.Parallel()
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	truncate := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		_, _ = w.Write([]byte("PK"))
	}
	nextYear := time.Now().AddDate(1, 0, 0).UTC().Format(http.TimeFormat)
	for name, c := range map[string]struct {
		file     string
		failures []http.HandlerFunc
		waits    string
		err      string
	}{
		"429":                {"", []http.HandlerFunc{answer(429, "")}, "[1s]", ""},
		"the checksum":       {".sha256", []http.HandlerFunc{answer(429, "7"), answer(502, "soon")}, "[7s 2s]", ""},
		"broken connections": {"", []http.HandlerFunc{hangUp, truncate}, "[1s 2s]", ""},
		"long Retry-After":   {"", []http.HandlerFunc{answer(503, "99999999999"), answer(429, nextYear)}, "[1m0s 1m0s]", ""},
		"an outage":          {"", slices.Repeat([]http.HandlerFunc{answer(503, "")}, 5), "[1s 2s 4s 8s]", "503 Service Unavailable"},
		"403":                {"", []http.HandlerFunc{answer(403, "1")}, "[]", "403 Forbidden"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMirror(t, stubServer)
			m.failFirst(c.file, c.failures...)
			var progress strings.Builder
			var waits []time.Duration
			d := downloadFrom(t, strings.Replace(m.URL, "//", "//user:canary@", 1))
			d.progress, d.after = &progress, func(wait time.Duration) <-chan time.Time {
				assert.True(t, strings.HasSuffix(progress.String(), fmt.Sprintf("; trying again in %v ...\n", wait)), progress.String())
				waits = append(waits, wait)
				return time.After(0)
			}
			_, err := d.binaries(t.Context())
			if c.err == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.err)
			}
			require.Equal(t, c.waits, fmt.Sprint(waits))
			require.NotContains(t, progress.String(), "canary")
		})
	}
}

func TestAnUnknownHostIsNotABrokenConnection(t *testing.T) {
	t.Parallel()
	require.False(t, isBrokenConnection(&net.OpError{Op: "dial", Err: &net.DNSError{IsNotFound: true}}))
	require.True(t, isBrokenConnection(&net.OpError{Op: "read", Err: syscall.ECONNRESET}))
}

func TestCtrlCInterruptsTheWaitForAnotherAttempt(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	m := newMirror(t, stubServer)
	m.failFirst("", answer(429, "60"))
	d := downloadFrom(t, m.URL)
	d.after = func(time.Duration) <-chan time.Time {
		cancel()
		return nil
	}
	_, err := d.binaries(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.EqualValues(t, 1, m.downloads.Load())
}

func TestCtrlCInterruptsDownload(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer silent.Close()
	d := downloadFrom(t, silent.URL)
	_, err := d.binaries(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.Empty(t, entries(t, d.cache))
}

func TestEachPlatformHasAPublishedArtifact(t *testing.T) {
	t.Parallel()
	for platform, want := range map[[2]string]string{
		{"linux", "amd64"}: "linux-amd64", {"linux", "arm64"}: "linux-arm64v8",
		{"darwin", "amd64"}: "darwin-amd64", {"darwin", "arm64"}: "darwin-arm64v8",
		{"windows", "amd64"}: "windows-amd64", {"windows", "arm64"}: "windows-amd64", {"windows", "386"}: "windows-amd64",
	} {
		require.Equal(t, want, artifactPlatform(platform[0], platform[1]))
	}
}
