package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// transferTimeout exceeds the API's own limit for imports and exports.
const transferTimeout = 16 * time.Minute

const maxImportBytes = 32 << 20

// query returns the fields that are set. The API rejects parameters that do not apply.
func (r *suppressionRequest) query() string {
	query := url.Values{}
	for name, value := range map[string]string{
		"channel": r.Channel, "tenant": r.Tenant, "category": r.Category, "type": r.Type, "since": r.Since, "until": r.Until,
		"country": r.Country, "reason": r.Reason,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	for name, set := range map[string]bool{"allTenants": r.AllTenants, "dryRun": r.DryRun} {
		if set {
			query.Set(name, "true")
		}
	}
	return query.Encode()
}

// transferSuppressions runs import or export, whose argument is a file instead of an address.
func (s *session) transferSuppressions(ctx context.Context, action string, r *suppressionRequest, reason *string) error {
	s.http.Timeout = transferTimeout
	switch file := r.Address; {
	case r.ExpiresAt != "" || r.Limit != 0:
		return usageError("-expires and -limit do not apply to %s", action)
	case action == "export":
		return s.exportSuppressions(ctx, cmp.Or(file, "-"), r)
	case file == "":
		return usageError("import needs a file, or - for standard input")
	default:
		return s.importSuppressions(ctx, file, r, reason)
	}
}

func (s *session) importSuppressions(ctx context.Context, path string, r *suppressionRequest, reason *string) error {
	from := s.Stdin
	if path != "-" {
		file, err := os.Open(path)
		if err != nil {
			return usageError("%v", err)
		}
		defer file.Close()
		from = file
	}
	text, err := io.ReadAll(io.LimitReader(from, maxImportBytes+1))
	switch {
	case err != nil:
		return usageError("%v", err)
	case len(text) > maxImportBytes:
		return usageError("the file must be at most %d MiB; split it and repeat the header in each part", maxImportBytes>>20)
	case !r.DryRun:
		if err := s.needReason(ctx, reason); err != nil {
			return err
		}
	}
	r.Reason = *reason
	var result importResult
	raw, err := s.exchange(ctx, http.MethodPost, "/suppressions/import?"+r.query(), "text/csv", bytes.NewReader(text), &result)
	switch {
	case err != nil:
		return explainMissingRoute(err)
	case s.json:
		return s.object(raw)
	}
	s.printImport(result, r.DryRun)
	return nil
}

type importResult struct{ Rows, Added, Skipped, Undated int }

func (s *session) printImport(r importResult, dryRun bool) {
	if dryRun {
		s.println("Checked " + count(r.Rows, "row") + " and found no errors. Nothing was stored.")
	} else {
		s.println("Read " + count(r.Rows, "row") + " and added " + count(r.Added, "suppression") + ".")
	}
	if r.Skipped > 0 {
		s.println("Skipped " + count(r.Skipped, "row") + " for soft bounces, subscribed contacts or expired entries.")
	}
	if r.Undated > 0 {
		s.println("The current time replaces an ambiguous or unreadable creation date in " + count(r.Undated, "row") + ".")
	}
}

func (s *session) exportSuppressions(ctx context.Context, path string, r *suppressionRequest) error {
	response, err := s.open(ctx, http.MethodGet, "/suppressions/export?"+r.query(), "", nil)
	if err != nil {
		return explainMissingRoute(err)
	}
	defer response.Body.Close()
	switch {
	case !strings.HasPrefix(response.Header.Get("Content-Type"), "text/csv"):
		err = errors.New("the response is not CSV; check that the URL points to notifyq-api")
	case path == "-":
		_, err = io.Copy(s.Stdout, response.Body)
	default:
		err = replaceFile(path, response.Body)
	}
	if err != nil {
		return fmt.Errorf("the export failed: %w", err)
	}
	return nil
}

// replaceFile leaves path unchanged unless all the contents arrive. Only the owner can read the new file.
func replaceFile(path string, contents io.Reader) error {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return errors.New(path + " is not a regular file; omit it to write to standard output")
	}
	partial, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	defer os.Remove(partial.Name())
	_, err = io.Copy(partial, contents)
	if err := cmp.Or(err, partial.Close()); err != nil {
		return err
	}
	return os.Rename(partial.Name(), path)
}
