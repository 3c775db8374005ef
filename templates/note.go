package templates

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"math/big"
	"slices"
)

// A note reports a fault that does not stop rendering. Template functions cannot reach their job, so they print their notes,
// and output takes them out again. A note never contains a variable's value.
type note struct {
	text string

	// refused makes scheduling fail. A worker still sends the job, which an earlier release may have accepted.
	refused bool

	// normalInDigest keeps Check from reporting it for a digest, because a correct template can cause it there.
	normalInDigest bool

	// ofQuery marks an unencoded value, which scheduling also warns of. An inbox item has no job that could.
	ofQuery bool

	// ofRelativeLink marks a link that could not be resolved. Check reports those itself, and quotes them.
	ofRelativeLink bool

	// ofDeadAction marks an action that never runs. Check finds those in the source itself.
	ofDeadAction bool
}

// noteMark surrounds a printed note. It has only digits, so that neither escaping nor a change of case alters it.
var noteMark = new(big.Int).SetBytes([]byte(rand.Text())).String()

// noteMarkBytes saves an allocation for each text and value that a template prints.
var noteMarkBytes = []byte(noteMark)

// String returns n as a function prints it.
func (n note) String() string {
	kind := "w"
	if n.refused {
		kind = "r"
	}
	return noteMark + hex.EncodeToString([]byte(kind+n.text)) + noteMark
}

func (j *job) addNote(n note) {
	if !slices.Contains(j.notes, n) {
		j.notes = append(j.notes, n)
	}
}

// refusal returns the first note that makes scheduling fail, or nil.
func (j *job) refusal() error {
	for _, n := range j.notes {
		if n.refused {
			return problem(n.text)
		}
	}
	return nil
}

// takeNotes returns p without its notes, which it adds to the job.
func (j *job) takeNotes(p []byte) []byte {
	if !bytes.Contains(p, noteMarkBytes) {
		return p
	}

	var rest []byte
	for i, piece := range bytes.Split(p, noteMarkBytes) {
		betweenMarks := i%2 == 1
		if betweenMarks {
			if n, ok := parseNote(piece); ok {
				j.addNote(n)
				continue
			}
		}
		rest = append(rest, piece...)
	}
	return rest
}

// parseNote reads what note.String prints between its marks.
func parseNote(printed []byte) (note, bool) {
	decoded, err := hex.AppendDecode(nil, printed)
	if err != nil {
		return note{}, false
	}
	if len(decoded) == 0 {
		return note{}, false
	}
	return note{text: string(decoded[1:]), refused: decoded[0] == 'r'}, true
}
