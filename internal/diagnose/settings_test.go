package diagnose

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/store"
)

func process(name string, settings ...registration.Setting) store.Process {
	if name == "api" {
		return store.Process{Role: store.RoleAPI, Name: "a", Settings: settings}
	}
	return store.Process{Role: store.RoleWorker, Name: name, Settings: settings}
}

func TestSettingsAreComparedByTheirRule(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rule      registration.Rule
		processes string // NAME=VALUE,VALUE; a name alone is a worker whose settings cannot be read
		want      string
	}{
		{registration.Equal, "w1=a w2=a other", ""},
		{registration.Equal, "w1=a w2=b w3=b w4=", "one value on worker w2, worker w3; another on worker w1; not set on worker w4"},
		{registration.Overlap, "w1=old w2=new,old", ""},
		{registration.Overlap, "w1=new,old w2=new", ""},
		{registration.Overlap, "w1=new,old w2=new w3=old", "one value on worker w1; another on worker w2; another on worker w3"},
		{registration.Keyring, "api=old w1=old w2=old,new", ""},
		{registration.Keyring, "api=new,old w1=old,new w2=new,old", ""},
		{registration.Keyring, "api=new w1=new,old w2=new w3=", ""},
		{registration.Keyring, "api= w1=old", ""},
		{registration.Keyring, "api=old w1= other", ""},
		{registration.Keyring, "api=old w1=", "worker w1 cannot decrypt the webhook secrets from API a"},
		{registration.Keyring, "api=new,old w1=old w2=old,new", "worker w1 cannot decrypt the webhook secrets from API a"},
		{registration.Keyring, "w1=old w2=new,old", "worker w1 cannot decrypt the webhook secrets from worker w2"},
		{"of a later release", "w1=a w2=b", ""},
	} {
		s := &snapshot{}
		for entry := range strings.FieldsSeq(c.processes) {
			name, values, registers := strings.Cut(entry, "=")
			p := process(name)
			if registers {
				p = process(name, registration.New(registration.Key{Name: "X", Rule: c.rule}, strings.Split(values, ",")...))
			}
			s.processes = append(s.processes, p)
		}
		got := ""
		for _, p := range s.settingProblems() {
			got += strings.TrimSuffix(strings.TrimPrefix(p.Text, "X differs between processes: "), ".")
		}
		require.Equal(t, c.want, got, c.processes)
	}
}
