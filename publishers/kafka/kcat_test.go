package kafka

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// kcat runs librdkafka's command against the server, and returns its output.
func (s *server) kcat(input string, args ...string) []byte {
	s.t.Helper()
	config := filepath.Join(s.t.TempDir(), "kcat.conf")
	require.NoError(s.t, os.WriteFile(config, []byte(s.kcatConfig()), 0o600))

	var stderr bytes.Buffer
	cmd := exec.CommandContext(testContext(s.t), "kcat", append([]string{"-F", config, "-m", "60"}, args...)...)
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	require.NoError(s.t, err, stderr.String())
	return output
}

func (s *server) kcatConfig() string {
	a, err := parseAddress(s.url)
	require.NoError(s.t, err)

	protocol := "plaintext"
	if a.scheme == "kafkas" {
		protocol = "ssl"
	}
	if a.user != nil {
		protocol = "sasl_" + protocol
	}

	password, _ := a.user.Password()
	var config strings.Builder
	for name, value := range map[string]string{
		"bootstrap.servers":        strings.Join(a.brokers, ","),
		"security.protocol":        protocol,
		"sasl.mechanism":           strings.ToUpper(a.params.Get("sasl_mechanism")),
		"sasl.username":            a.user.Username(),
		"sasl.password":            password,
		"ssl.ca.location":          a.params.Get("cacertfile"),
		"ssl.certificate.location": a.params.Get("certfile"),
		"ssl.key.location":         a.params.Get("keyfile"),
	} {
		if value != "" {
			fmt.Fprintf(&config, "%s=%s\n", name, value)
		}
	}
	return config.String()
}

type kcatRecord struct {
	Partition int
	Key       string
	Payload   string
	Headers   []string // names and values in turn
}

func (s *server) kcatRecords(topic string) map[string]kcatRecord {
	s.t.Helper()
	records := map[string]kcatRecord{}
	for line := range bytes.Lines(s.kcat("", "-C", "-t", topic, "-e", "-J", "-X", "fetch.wait.max.ms=20")) {
		var record kcatRecord
		require.NoError(s.t, json.Unmarshal(line, &record))
		require.NotContains(s.t, records, record.Key)
		records[record.Key] = record
	}
	return records
}

// librdkafka's partitioner murmur2_random is the one that matches the Java client.
func TestKcatReadsTheRecordsAndChoosesTheSamePartitions(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("kcat"); err != nil && os.Getenv("CI") == "" {
		t.Skip("kcat is not installed")
	}

	s := openServer(t)
	ours := s.createTopic(7, nil)
	theirs := s.createTopic(7, nil)

	var events []notifyq.Event
	var lines strings.Builder
	for i := range 60 {
		e := newEvent("order.paid")
		e.Key = fmt.Sprint(strings.Repeat("é", i%5), i) // murmur2 treats each length modulo 4 differently
		e.Headers = map[string]string{"Content-Type": "application/json", "traceparent": traceparent}
		events = append(events, e)
		fmt.Fprintf(&lines, "%s=body\n", e.Key)
	}

	require.NoError(t, errors.Join(publishAll(t, connect(t, s.with("topic="+ours)), events)...))
	s.kcat(lines.String(), "-P", "-t", theirs, "-K", "=", "-X", "partitioner=murmur2_random")

	got := s.kcatRecords(ours)
	reference := s.kcatRecords(theirs)
	require.Len(t, got, len(events))
	require.Len(t, reference, len(events))

	for _, e := range events {
		require.Equal(t, kcatRecord{
			Partition: reference[e.Key].Partition,
			Key:       e.Key,
			Payload:   string(e.Body),
			Headers: []string{
				"Notifyq-Id", e.ID.String(),
				"Notifyq-Topic", "order.paid",
				"Notifyq-Key", e.Key,
				"Content-Type", "application/json",
				"traceparent", traceparent,
			},
		}, got[e.Key])
	}
}
