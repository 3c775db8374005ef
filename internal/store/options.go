package store

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
)

// optionsFlag is added to on_ambiguous if a job has Options.
const optionsFlag int16 = 2

// guardedFlag is added to on_ambiguous if a job has a user or a template. Any value from 4 means a packed job, so other jobs get
// unpackedGuardedFlag, which is the same bit with a negative sign.
// Test on_ambiguous for options with a mask, never by comparison.
const (
	guardedFlag         int16 = 8
	unpackedGuardedFlag       = -guardedFlag
)

// Options are the attributes of a job that the pre-send checks act on. Jobs without any are inserted, claimed and read by
// statements or expressions that leave them out.
type Options struct {
	Group     string
	Category  string
	TimeZone  string
	Sensitive bool
	User      string
	Templated bool // the payload, or that of a digest's item, names a template; see content.IsTemplate

	// Transit is how long a forwarded job was due before it arrived. It is set only with a category or a digest.
	Transit time.Duration

	DigestKey    string
	DigestWindow time.Duration // of an item
	DigestID     uuid.UUID     // of an item; only InsertDigests writes it
	DigestSize   int           // of a digest

	// Only the SQL functions for fallbacks write these.
	FallbackStarted bool
	FallbackID      uuid.UUID
	FallbackFor     uuid.UUID

	// SharedFallback is the first fallback of a job whose user has several devices; package users writes it.
	SharedFallback uuid.UUID

	Withdrawn string // the reason of a cancellation that found the job already failed; only cancel_jobs writes it
}

// jobOptions maps each field of Options to its column in notifications. The insert, optionsSQL and optionsScanner are
// generated from it, so a new option needs its field, an entry at the end, and a line in Job.Options and Job.setOptions.
// No value may contain a line break.
var jobOptions = []jobOption{
	textOption("group_name", func(o *Options) *string { return &o.Group }),
	textOption("category", func(o *Options) *string { return &o.Category }),
	textOption("time_zone", func(o *Options) *string { return &o.TimeZone }),
	boolOption("sensitive", func(o *Options) *bool { return &o.Sensitive }),
	readOnlyOption("fallback_state", parseStarted, func(o *Options) *bool { return &o.FallbackStarted }),
	readOnlyOption("fallback_id", uuid.Parse, func(o *Options) *uuid.UUID { return &o.FallbackID }),
	readOnlyOption("fallback_for", uuid.Parse, func(o *Options) *uuid.UUID { return &o.FallbackFor }),
	textOption("digest_key", func(o *Options) *string { return &o.DigestKey }),
	readOnlyOption("digest_id", uuid.Parse, func(o *Options) *uuid.UUID { return &o.DigestID }),
	durationOption("digest_window_us", func(o *Options) *time.Duration { return &o.DigestWindow }),
	intOption("digest_size", func(o *Options) *int { return &o.DigestSize }),
	readOnlyOption("withdrawn", parseText, func(o *Options) *string { return &o.Withdrawn }),
	textOption("user_id", func(o *Options) *string { return &o.User }),
	boolOption("templated", func(o *Options) *bool { return &o.Templated }),
	readOnlyOption("shared_fallbacks[1]", uuid.Parse, func(o *Options) *uuid.UUID { return &o.SharedFallback }),
	durationOption("transit_us", func(o *Options) *time.Duration { return &o.Transit }),
}

// commonOptions is the number of leading jobOptions that campaigns set. optionsSQL omits the rest if they are all NULL.
const commonOptions = 3

// jobOption is the column of one option. A zero field is stored as NULL.
type jobOption struct {
	column  string
	sqlType string
	values  parameter[NewJob] // zero if the insert does not write the column
	scan    func(o *Options, text string) error
}

func readOnlyOption[T any](column string, parse func(string) (T, error), field func(*Options) *T) jobOption {
	return jobOption{
		column: column,
		scan: func(o *Options, text string) (err error) {
			*field(o), err = parse(text)
			return err
		},
	}
}

func writtenOption[T any, Value comparable](
	column, sqlType string, encode func(T) Value, parse func(string) (T, error), field func(*Options) *T,
) jobOption {
	o := readOnlyOption(column, parse, field)
	o.sqlType = sqlType
	o.values = sparse(func(j *NewJob) Value { return encode(*field(&j.Options)) })
	return o
}

func textOption(column string, field func(*Options) *string) jobOption {
	return writtenOption(column, "text", optionalText, parseText, field)
}

func boolOption(column string, field func(*Options) *bool) jobOption {
	encode := func(b bool) pgtype.Bool { return pgtype.Bool{Bool: b, Valid: b} }
	return writtenOption(column, "boolean", encode, strconv.ParseBool, field)
}

func intOption(column string, field func(*Options) *int) jobOption {
	encode := func(n int) pgtype.Int8 { return optionalInt(int64(n)) }
	return writtenOption(column, "integer", encode, strconv.Atoi, field)
}

// durationOption is stored in microseconds.
func durationOption(column string, field func(*Options) *time.Duration) jobOption {
	encode := func(d time.Duration) pgtype.Int8 { return optionalInt(micros(d)) }
	parse := func(text string) (time.Duration, error) {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return 0, err
		}
		return fromMicros(n), nil
	}

	return writtenOption(column, "bigint", encode, parse, field)
}

func parseText(text string) (string, error) { return text, nil }

func parseStarted(state string) (bool, error) { return state == "started", nil }

// optionColumns returns the options that the insert writes.
func optionColumns() columns[NewJob] {
	var written columns[NewJob]
	for _, o := range jobOptions {
		if o.values.array != nil {
			written = append(written, columns[NewJob]{{o.column, o.sqlType, o.values}}...)
		}
	}
	return written
}

// optionsSQL reads the Options of notification n as one text, with a line for each of jobOptions. It is NULL for a job
// without options. One column is cheaper than many; see claimTemplate.
var optionsSQL = func() string {
	var names, lines []string
	for _, o := range jobOptions {
		names = append(names, "n."+o.column)
		lines = append(lines, "coalesce(n."+o.column+"::text, '')")
	}

	const newline = " || chr(10) || "
	return "case when n.on_ambiguous & {has_options} > 0 then " + strings.Join(lines[:commonOptions], newline) +
		" || case when num_nonnulls(" + strings.Join(names[commonOptions:], ", ") + ") = 0 then ''" +
		" else chr(10) || " + strings.Join(lines[commonOptions:], newline) + " end end"
}()

// optionsScanner decodes optionsSQL into zero Options.
type optionsScanner struct{ *Options }

func (o optionsScanner) ScanText(v pgtype.Text) error {
	rest := v.String
	for i := 0; rest != "" && i < len(jobOptions); i++ {
		var line string
		line, rest, _ = strings.Cut(rest, "\n")
		if line == "" {
			continue
		}

		if err := jobOptions[i].scan(o.Options, line); err != nil {
			return err
		}
	}

	return nil
}

// Scan serves database/sql transactions.
func (o optionsScanner) Scan(src any) error {
	var v pgtype.Text
	if err := v.Scan(src); err != nil {
		return err
	}
	return o.ScanText(v)
}

// HasOptions reports whether any option is set.
func (o *Options) HasOptions() bool { return *o != Options{} }

// Guarded reports whether the job has a user or a template; see guardedFlag.
func (o *Options) Guarded() bool { return o.User != "" || o.Templated }

// windowLeft is how long a new item waits for its digest. A late one still waits 10 s, so that the rest of its backlog can join.
func (o *Options) windowLeft() time.Duration {
	return o.DigestWindow - min(o.Transit, max(o.DigestWindow-10*time.Second, 0))
}

// Superseded reports whether the job's fallback has taken its place.
func (o *Options) Superseded() bool { return o.FallbackStarted && o.FallbackFor == uuid.Nil }

// Partner returns the job's fallback or primary, or uuid.Nil.
func (o *Options) Partner() uuid.UUID { return cmp.Or(o.FallbackID, o.FallbackFor) }

// AnyHasOptions reports whether any of the jobs has options.
func AnyHasOptions(jobs []NewJob) bool {
	for i := range jobs {
		if jobs[i].HasOptions() {
			return true
		}
	}
	return false
}
