package templates

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"hash/maphash"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"text/template/parse"
	"weak"

	"github.com/notifyq/notifyq/internal/wire/content"
)

// A smaller payload is parsed quickly. A larger one consists mostly of attachments, which are not decoded.
const minSharedBytes, maxSharedBytes = 1 << 10, 256 << 10

// sharedPayload is what the payloads of a notice have in common. Only its loops change.
type sharedPayload struct {
	tenant    string
	common    []byte // see content.CutUser
	hasUser   bool
	parsed    templated
	variables map[string]any
	dataHash  func() [sha256.Size]byte
	loops     sync.Map // what each loop has printed; see shareLoops
	loopBytes atomic.Int64
}

// sharedPayloads lets jobs with the same variables decode them once. Its pointers are weak, so it keeps nothing in memory that no
// job is using. A job gets an entry only if its own payload has the same bytes, so erased content cannot come back.
type sharedPayloads [64]atomic.Pointer[weak.Pointer[sharedPayload]]

var sharedSeed = maphash.MakeSeed()

// parse is parsePayload for a payload that may have no template.
func (s *sharedPayloads) parse(tenant string, payload []byte, sensitive bool) (m templated, isTemplate bool, err error) {
	if !content.MayBeTemplate(payload) {
		return m, false, nil
	}
	if sensitive || len(payload) < minSharedBytes || len(payload) > maxSharedBytes {
		return parseAny(payload)
	}
	common, user := content.CutUser(payload)
	slot := &s[(maphash.Bytes(sharedSeed, common)^maphash.String(sharedSeed, tenant))%uint64(len(s))]
	if p := slot.Load(); p != nil {
		if e := p.Value(); e != nil && e.tenant == tenant && e.hasUser == (user != nil) && bytes.Equal(e.common, common) {
			m = e.parsed
			m.shared = e
			if user != nil {
				err = m.parseMember("user", user)
			}
			return m, true, err
		}
	}
	payload = bytes.Clone(payload) // the caller may reuse it
	common, user = content.CutUser(payload)
	m, isTemplate, err = parseAny(payload)
	if isTemplate && err == nil && (user == nil || m.userJSON != nil && &m.userJSON[0] == &user[0]) { // not a kept member's "user"
		m.shared = &sharedPayload{tenant: tenant, common: common, hasUser: user != nil, parsed: m, variables: m.variables(false)}
		m.shared.dataHash = sync.OnceValue(m.shared.parsed.dataHash)
		slot.Store(new(weak.Make(m.shared)))
	}
	return m, isTemplate, err
}

func parseAny(payload []byte) (m templated, isTemplate bool, err error) {
	if m, err = parsePayload(payload); err != nil && !content.IsTemplate(payload) {
		return m, false, nil
	}
	return m, true, err
}

// variables returns the decoded data. Other jobs may read the result, unless it is to be writable.
func (m *templated) variables(writable bool) (all map[string]any) {
	switch {
	case m.data == nil:
	case m.shared == nil:
		all, _ = variables(m.data).(map[string]any)
	case writable:
		all, _ = deepCopy(m.shared.variables).(map[string]any)
	default:
		all = m.shared.variables
	}
	return all
}

func (m *templated) dataHash() [sha256.Size]byte {
	if m.shared != nil {
		return m.shared.dataHash()
	}
	return sha256.Sum256(m.data)
}

func deepCopy(value any) any {
	switch value := value.(type) {
	case map[string]any:
		object := maps.Clone(value)
		for name, member := range value {
			object[name] = deepCopy(member)
		}
		return object
	case []any:
		list := slices.Clone(value)
		for i := range list {
			list[i] = deepCopy(list[i])
		}
		return list
	}
	return value
}

// shareLoops lets a loop in escaped HTML run once for all users, if it can read only the notice's variables. It becomes
// {{if _startLoop id .}}{{range …}}…{{end}}{{_endLoop id .}}{{end}}.
func shareLoops(list *parse.ListNode) {
	for i := 0; list != nil && i < len(list.Nodes); i++ {
		node := list.Nodes[i]
		if loop, ok := node.(*parse.RangeNode); !ok || !readsOnlyData(loop) {
			shareLoops(branchOf(node).List)
			shareLoops(branchOf(node).ElseList)
			continue
		}
		id, dot := literal(rand.Text(), node), &parse.DotNode{NodeType: parse.NodeDot}
		start, end := blankIf()
		start.Pipe, end.Pipe = group(call("_startLoop", id, dot)), group(call("_endLoop", id, dot))
		start.List.Nodes = []parse.Node{node, end}
		list.Nodes[i] = start
	}
}

// blankIf returns an if statement and an action in it. They are parsed, because from Go 1.27 on, a statement without a tree
// panics when it is printed.
func blankIf() (*parse.IfNode, *parse.ActionNode) {
	parsed, _ := parse.Parse("", "{{if .}}{{.}}{{end}}", "", "") // the text is valid
	statement := parsed[""].Root.Nodes[0].(*parse.IfNode)
	return statement, statement.List.Nodes[0].(*parse.ActionNode)
}

var variableName = regexp.MustCompile(`\$[\w[:^ascii:]]*`)

// readsOnlyData reports whether a loop is over a member of .Data, and names no variables but its own, not even $.
func readsOnlyData(loop *parse.RangeNode) bool {
	over, only := loop.Pipe.Cmds[0].Args[0].(*parse.FieldNode)
	only = only && over.Ident[0] == "Data" && len(loop.Pipe.Cmds) == 2 && !loop.Pipe.IsAssign && loop.ElseList == nil // guard added a command
	walk(loop.List, func(node parse.Node) {
		if pipe := branchOf(node).Pipe; pipe != nil {
			node = pipe
		}
		for _, name := range variableName.FindAllString(node.String(), -1) {
			own := slices.ContainsFunc(loop.Pipe.Decl, func(v *parse.VariableNode) bool { return v.Ident[0] == name })
			only = only && (own || node.Type() == parse.NodeText)
		}
	})
	return only
}

// startLoop prints what a loop printed for another user, or else reports that it must run.
func startLoop(id string, dot any) (run bool, err error) {
	v, _ := dot.(*view)
	if v == nil || v.shared == nil {
		return true, nil
	}
	found, _ := v.shared.loops.Load(id)
	printed, known := found.([]byte)
	v.job.out.loopStart = len(v.job.out.text)
	_, err = v.job.out.Write(printed)
	return !known, err
}

// endLoop keeps what a loop has printed, unless other users would then miss a warning.
func endLoop(id string, dot any) string {
	if v, _ := dot.(*view); v != nil && v.shared != nil && len(v.job.notes) == 0 {
		printed := v.job.out.text[v.job.out.loopStart:]
		if _, known := v.shared.loops.Load(id); !known && v.shared.loopBytes.Add(int64(len(printed))) <= maxSharedBytes {
			v.shared.loops.Store(id, bytes.Clone(printed))
		}
	}
	return ""
}
