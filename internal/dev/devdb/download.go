package devdb

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/xi2/xz"

	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

const (
	// Before changing the version, check that its macOS archive has arm64 code, which 18.0.0 lacks. Releases before
	// 18.2.0 do not load on arm64 Linux with 16 KiB pages.
	downloadVersion = "18.3.0"
	mavenCentral    = "https://repo1.maven.org/maven2"
	downloadTimeout = 10 * time.Minute
	maxDownloadSize = 256 << 20

	// Maven Central answers 429 to shared addresses, such as those of CI runners.
	downloadAttempts = 5
	maxRetryAfter    = time.Minute
)

// Environment variables that control the download.
const (
	mirrorVariable   = "NOTIFYQ_POSTGRES_MIRROR"
	cacheVariable    = "NOTIFYQ_POSTGRES_CACHE"
	downloadVariable = "NOTIFYQ_POSTGRES_DOWNLOAD"
)

var errNotFound = errors.New("404 Not Found")

// download fetches the server binaries that the zonky project publishes as Maven artifacts.
type download struct {
	repository string
	cache      string
	progress   io.Writer
	after      func(time.Duration) <-chan time.Time // time.After
}

// downloadBinaries returns the directory with the downloaded binaries, as configured by the environment.
func downloadBinaries(ctx context.Context) (string, error) {
	cache, err := downloadCache()
	if err != nil {
		return "", fmt.Errorf("%w; set %s to a directory", err, cacheVariable)
	}

	d := download{
		repository: cmp.Or(os.Getenv(mirrorVariable), mavenCentral),
		cache:      cache,
		progress:   os.Stderr,
		after:      time.After,
	}

	return d.binaries(ctx)
}

// downloadCache returns a directory that the server's user can read, which rules out root's own cache.
func downloadCache() (string, error) {
	if dir := os.Getenv(cacheVariable); dir != "" {
		return filepath.Abs(dir)
	}

	if os.Geteuid() == 0 {
		return "/var/cache/notifyq/postgresql", nil
	}

	base, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(base, "notifyq", "postgresql"), nil
}

// binaries downloads the server unless it is cached. Concurrent callers, in any process, wait for the first one.
func (d download) binaries(ctx context.Context) (string, error) {
	server := filepath.Join(d.cache, downloadVersion)
	bin := filepath.Join(server, "bin")
	if exists(server) {
		return bin, nil
	}

	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()

	if err := makePublicDir(d.cache); err != nil {
		return "", fmt.Errorf("%w; set %s to a writable directory", err, cacheVariable)
	}

	unlock, err := lockDir(ctx, d.cache)
	if err != nil {
		return "", fmt.Errorf("wait for another download to %s: %w", d.cache, err)
	}
	defer unlock()

	if exists(server) {
		return bin, nil
	}

	fmt.Fprintf(d.progress, "Downloading PostgreSQL %s to %s ...\n", downloadVersion, d.cache)
	if err := d.install(ctx, server); err != nil {
		return "", fmt.Errorf("PostgreSQL %s: %w", downloadVersion, err)
	}
	return bin, nil
}

// install creates the directory server with a rename, so that no process ever sees an incomplete one.
func (d download) install(ctx context.Context, server string) (err error) {
	jar, err := d.fetchVerified(ctx, strings.TrimSuffix(d.repository, "/")+artifactPath())
	if err != nil {
		return fmt.Errorf("%w; check the network, or set %s to a mirror of Maven Central", err, mirrorVariable)
	}

	removeStale(d.cache, slog.New(slog.DiscardHandler))
	work, err := newFolder(d.cache, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.remove()) }()

	unpacked := filepath.Join(work.path, "server")
	if err := unpack(ctx, jar, unpacked); err != nil {
		return fmt.Errorf("unpack: %w", err)
	}

	return retryWhileInUse(func() error {
		if exists(server) { // lockDir does not lock on every system
			return nil
		}
		return os.Rename(unpacked, server)
	})
}

// artifactPath returns the location of this platform's archive in a Maven repository.
func artifactPath() string {
	name := "embedded-postgres-binaries-" + artifactPlatform(runtime.GOOS, runtime.GOARCH)
	if exists("/etc/alpine-release") {
		name += "-alpine"
	}
	return fmt.Sprintf("/io/zonky/test/postgres/%[1]s/%[2]s/%[1]s-%[2]s.jar", name, downloadVersion)
}

func artifactPlatform(goos, goarch string) string {
	if goos == "windows" {
		return "windows-amd64" // the only build, which Windows 11 on Arm runs in emulation
	}

	switch goarch {
	case "arm64":
		return goos + "-arm64v8"
	case "arm":
		return goos + "-arm32v7"
	case "386":
		return goos + "-i386"
	default:
		return goos + "-" + goarch
	}
}

// fetchVerified returns a file that matches its published checksum. Maven repositories must publish SHA-1, and may
// publish SHA-256. The checksum detects damage; only TLS authenticates the repository.
func (d download) fetchVerified(ctx context.Context, url string) ([]byte, error) {
	file, err := d.fetch(ctx, url)
	if err != nil {
		return nil, err
	}

	sum := sha256.New()
	published, err := d.fetch(ctx, url+".sha256")
	if errors.Is(err, errNotFound) {
		sum = sha1.New()
		published, err = d.fetch(ctx, url+".sha1")
	}
	if err != nil {
		return nil, fmt.Errorf("get the checksum: %w", err)
	}

	sum.Write(file)
	actual := hex.EncodeToString(sum.Sum(nil))
	if !strings.HasPrefix(strings.ToLower(string(published)), actual) { // a file name may follow
		return nil, errors.New("the archive does not match its checksum")
	}
	return file, nil
}

// temporaryError is a failure that another attempt may not have.
type temporaryError struct {
	error
	retryAfter time.Duration
}

func (e temporaryError) Unwrap() error { return e.error }

// fetch tries again after a temporary failure, with exponential backoff.
func (d download) fetch(ctx context.Context, url string) ([]byte, error) {
	for attempt := 1; ; attempt++ {
		file, err := fetchOnce(ctx, url)
		temporary, ok := errors.AsType[temporaryError](err)
		if !ok || attempt == downloadAttempts || ctx.Err() != nil {
			return file, err
		}

		backoff := time.Second << (attempt - 1)
		wait := min(max(backoff, temporary.retryAfter), maxRetryAfter)
		fmt.Fprintf(d.progress, "%v; trying again in %v ...\n", err, wait)

		select {
		case <-d.after(wait):
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

func fetchOnce(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, errors.New("the repository's address is not a URL") // err could contain a password
	}
	request.Close = true // an idle connection would look like a goroutine leak in tests

	response, err := http.DefaultClient.Do(request)
	if err != nil {
		if isBrokenConnection(err) {
			return nil, temporaryError{error: err}
		}
		return nil, err
	}
	defer response.Body.Close()

	file, err := readResponse(response)
	if err != nil {
		return nil, fmt.Errorf("get %s: %w", request.URL.Redacted(), err)
	}
	return file, nil
}

func readResponse(response *http.Response) ([]byte, error) {
	status := response.StatusCode
	switch {
	case status == http.StatusNotFound:
		return nil, errNotFound
	case status == http.StatusTooManyRequests || status >= http.StatusInternalServerError:
		return nil, temporaryError{
			error:      errors.New(response.Status),
			retryAfter: retryafter.Of(response.Header, time.Now()),
		}
	case status != http.StatusOK:
		return nil, errors.New(response.Status)
	}

	file, err := io.ReadAll(io.LimitReader(response.Body, maxDownloadSize)) // a larger archive fails its checksum
	if err != nil {
		return nil, temporaryError{error: err}
	}
	return file, nil
}

// isBrokenConnection is false if no connection was made, so that a machine without a network fails at once.
func isBrokenConnection(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return failed.Op == "read" || failed.Op == "write"
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// unpack extracts the compressed tar file in a JAR to the new directory dir.
func unpack(ctx context.Context, jar []byte, dir string) error {
	outer, err := zip.NewReader(bytes.NewReader(jar), int64(len(jar)))
	if err != nil {
		return err
	}

	for _, f := range outer.File {
		if path.Ext(f.Name) != ".txz" {
			continue
		}

		compressed, err := f.Open()
		if err != nil {
			return err
		}
		defer compressed.Close()

		plain, err := xz.NewReader(compressed, 0)
		if err != nil {
			return err
		}

		return extract(ctx, tar.NewReader(plain), dir)
	}

	return errors.New("the archive has no .txz file")
}

// extract writes through os.Root, which keeps every entry inside dir.
func extract(ctx context.Context, archive *tar.Reader, dir string) error {
	if err := makePublicDir(dir); err != nil {
		return err
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	for ctx.Err() == nil {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return makeTreePublic(dir)
		}
		if err != nil {
			return err
		}

		if err := extractEntry(root, header, archive); err != nil {
			return err
		}
	}

	return ctx.Err()
}

func extractEntry(root *os.Root, header *tar.Header, content io.Reader) error {
	name := path.Clean(header.Name)
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}

	switch header.Typeflag {
	case tar.TypeDir:
		return root.MkdirAll(name, 0o700)
	case tar.TypeSymlink:
		return root.Symlink(header.Linkname, name)
	case tar.TypeLink: // PostgreSQL installs its time zone aliases as hard links
		return root.Link(path.Clean(header.Linkname), name)
	case tar.TypeReg:
		file, err := root.OpenFile(name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o700)
		if err != nil {
			return err
		}
		_, err = io.Copy(file, content)
		return errors.Join(err, file.Close())
	default:
		return fmt.Errorf("%s is not a file, a directory or a link", name)
	}
}

// publicMode is set explicitly, because root runs the server as another user and may have a stricter umask.
const publicMode = 0o755

// makeTreePublic lets every user read and execute the files under dir.
func makeTreePublic(dir string) error {
	return filepath.WalkDir(dir, func(name string, d os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.Type() == os.ModeSymlink {
			return nil
		}
		return os.Chmod(name, publicMode)
	})
}

// makePublicDir is like os.MkdirAll, but ignores the umask.
func makePublicDir(dir string) error {
	if exists(dir) {
		return nil
	}

	if parent := filepath.Dir(dir); parent != dir {
		if err := makePublicDir(parent); err != nil {
			return err
		}
	}

	if err := os.Mkdir(dir, publicMode); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}

	return os.Chmod(dir, publicMode)
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}
