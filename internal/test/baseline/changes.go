package baseline

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	changesFile   = "testdata/released/changes.txt"
	changelogFile = "CHANGELOG.md"

	// minStepWords keeps a quotation from matching the changelog by chance.
	minStepWords = 4
)

// Compare fails unless the incompatible changes that a check has found are exactly that check's entries in changes.txt. It also
// fails if any entry lacks a true justification.
func (r *Release) Compare(checkout fs.FS, check string, found []string) error {
	intended, err := r.intended(checkout)
	if err != nil {
		return err
	}

	var unlisted, stale []string
	for _, change := range found {
		if !slices.Contains(intended[check], change) {
			unlisted = append(unlisted, check+" | "+change)
		}
	}
	for _, change := range intended[check] {
		if !slices.Contains(found, change) {
			stale = append(stale, check+" | "+change)
		}
	}

	var faults []error
	if len(unlisted) > 0 {
		faults = append(faults, fmt.Errorf("these changes can break programs written against %s:\n\n%s\n\n"+
			"Undo each one, or justify it in %s", r.Version, strings.Join(unlisted, "\n"), changesFile))
	}
	if len(stale) > 0 {
		faults = append(faults, fmt.Errorf("remove these entries from %s, because they match no change:\n\n%s",
			changesFile, strings.Join(stale, "\n")))
	}
	return errors.Join(faults...)
}

var entry = regexp.MustCompile(`^([a-z-]+) \| (.+) \| (?:undocumented|step: (.+))$`)

// intended returns the changes in changes.txt, by check.
func (r *Release) intended(checkout fs.FS) (map[string][]string, error) {
	text, err := fs.ReadFile(checkout, changesFile)
	if err != nil {
		return nil, err
	}

	changes := map[string][]string{}
	var faults []error
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		check, change, err := r.parseEntry(checkout, line)
		if err != nil {
			faults = append(faults, fmt.Errorf("%s: %s\n\t%w", changesFile, line, err))
			continue
		}
		changes[check] = append(changes[check], change)
	}
	return changes, errors.Join(faults...)
}

func (r *Release) parseEntry(checkout fs.FS, line string) (check, change string, err error) {
	parts := entry.FindStringSubmatch(line)
	if parts == nil {
		return "", "", errors.New(`expected "CHECK | CHANGE | step: QUOTATION" or "CHECK | CHANGE | undocumented"`)
	}

	check = parts[1]
	change = parts[2]
	if !isCheck(checkout, check) {
		return "", "", fmt.Errorf("no check is named %s", check)
	}
	if step := parts[3]; step != "" {
		return check, change, r.checkStep(checkout, step)
	}
	return check, change, r.checkUndocumented(check, change)
}

func isCheck(checkout fs.FS, name string) bool {
	if name == "api" || name == "examples" {
		return true
	}

	_, err := fs.Stat(checkout, "testdata/released/"+name+".txt")
	return err == nil && name != "changes"
}

// checkStep requires the quotation in the changelog's steps for upgrading from the release.
func (r *Release) checkStep(checkout fs.FS, quotation string) error {
	if len(strings.Fields(quotation)) < minStepWords {
		return fmt.Errorf("quote at least %d words of the upgrade step", minStepWords)
	}

	changelog, err := fs.ReadFile(checkout, changelogFile)
	if err != nil {
		return err
	}

	_, section, _ := strings.Cut(string(changelog), "\n### Upgrading from "+r.Version+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	if !strings.Contains(oneLine(section), oneLine(quotation)) {
		return fmt.Errorf(`%s lacks this step under "Upgrading from %s"`, changelogFile, r.Version)
	}
	return nil
}

// checkUndocumented requires that none of the release's user docs shows the changed name as a whole word.
func (r *Release) checkUndocumented(check, change string) error {
	if check == "examples" {
		return errors.New("an example is a user doc, so this needs an upgrade step")
	}
	if strings.HasSuffix(change, " required") {
		return errors.New("a new requirement breaks the programs that do not use the name, so this needs an upgrade step")
	}

	name := changedName(check, change)
	word := regexp.MustCompile(`(^|\W)` + regexp.QuoteMeta(name) + `(\W|$)`)
	for _, path := range slices.Sorted(maps.Keys(r.Files)) {
		if !strings.Contains(r.Files[path], name) {
			continue
		}
		if word.MatchString(r.userDocs(path)) {
			return fmt.Errorf("%s of %s shows %s, so this needs an upgrade step", path, r.Version, name)
		}
	}
	return nil
}

var identifier = regexp.MustCompile(`-?\w[\w-]*`)

// changedName returns the name that a doc would show. It is the last part of a qualified name, because docs write client.Get for
// (*Client).Get.
func changedName(check, change string) string {
	subject, detail, _ := strings.Cut(strings.TrimSuffix(change, " is gone"), ": ")
	subject, _, _ = strings.Cut(subject, ", method set of ")

	// These lists have a command's flags and an event's keys after the name.
	if lost, ok := strings.CutPrefix(detail, "no longer "); ok && (check == "cli" || check == "events") {
		return lost
	}

	last := subject[strings.LastIndex(subject, " ")+1:]
	names := identifier.FindAllString(last, -1)
	switch {
	case check == "events", check == "settings", strings.HasPrefix(last, "/"), len(names) == 0:
		return last
	case check == "api" && strings.HasPrefix(detail, "added") && len(names) > 1:
		return names[len(names)-2] // a new method breaks the implementations of its interface
	}
	return names[len(names)-1]
}
