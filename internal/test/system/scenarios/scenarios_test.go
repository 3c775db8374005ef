package scenarios

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	_ "time/tzdata"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

var (
	scriptFiles = flag.String("scenarios.scripts", "testdata/*.txt", "play the scripts that match this pattern")
	shrinkFor   = flag.Int("scenarios.shrink", 300, "play at most this many variants to shorten a failing script")
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

func TestGeneratedScenarios(t *testing.T) {
	t.Parallel()
	playSeeds(t, []uint64{1, 2}, new(coverage))
}

func TestSystemScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(*scriptFiles)
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts match %s: %v", *scriptFiles, err)
	}
	db := dbtest.New(t)
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if l, found := play(t.Context(), db, parseScript(string(text))); len(found) > 0 {
			t.Errorf("%s: %v\n\n%v", file, found, l)
		}
	}
}

// playSeeds plays the scenarios of some seeds in one schema.
func playSeeds(t *testing.T, seeds []uint64, covered *coverage) {
	db := dbtest.New(t)
	for _, seed := range seeds {
		s := generate(seed)
		l, found := play(t.Context(), db, s)
		if len(found) == 0 {
			covered.add(seed, l)
			continue
		}
		short, last, v := minimize(t.Context(), db, s, l, found[0])
		t.Errorf("seed %d: %v\n\n%v\n%v\n\n%v", seed, found, short, v, last)
	}
}

// minimize shortens a script that has caused a violation. It returns the result with its ledger and violation.
func minimize(ctx context.Context, db *dbtest.DB, s script, l *ledger, v violation) (script, *ledger, violation) {
	tries := 0
	fails := func(shorter script) bool {
		if tries++; tries > *shrinkFor || v.invariant == "error" { // removing an argument causes other errors
			return false
		}
		again, found := play(ctx, db, shorter)
		i := slices.IndexFunc(found, func(other violation) bool { return other.invariant == v.invariant })
		if i >= 0 {
			l, v = again, found[i]
		}
		return i >= 0
	}
	// Most violations need only the requests that they name.
	named := strings.FieldsFunc(v.detail, func(r rune) bool { return r == ' ' || r == '+' || r == '.' })
	if shorter := filter(s, func(st step) bool { return !st.has("key") || slices.Contains(named, st.text("key")) }); fails(shorter) {
		s = shorter
	}
	s = shrink(s, fails)
	return s, l, v
}

func TestShrinkKeepsOnlyWhatFails(t *testing.T) {
	t.Parallel()
	s := append(generate(1), parseScript("send key=x to=ann park sensitive\nrun\ncancel key=x job=fallback")...)
	got := shrink(s, func(s script) bool {
		i := slices.IndexFunc(s, func(st step) bool { return st.text("key") == "x" && st.has("park") })
		return i >= 0 && slices.ContainsFunc(s[i:], func(st step) bool { return st.verb == "cancel" })
	})
	if want := "send key=x to=ann park\ncancel key=x\n"; got.String() != want {
		t.Errorf("got\n%vwant\n%s", got, want)
	}
}
