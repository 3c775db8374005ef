package aws

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/cloud/awsauth"
	"github.com/notifyq/notifyq/internal/test/awstest"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// moto is an emulator of AWS on loopback.
type moto struct {
	t   *testing.T
	url *url.URL
}

// startMoto skips the test unless NOTIFYQ_TEST_MOTO names the directory of conda-forge's moto.
func startMoto(t *testing.T) *moto {
	dir := os.Getenv("NOTIFYQ_TEST_MOTO")
	if dir == "" {
		t.Skip("NOTIFYQ_TEST_MOTO is not set; run .ci/release brokers")
	}

	output := new(logs)
	cmd := exec.CommandContext(t.Context(), filepath.Join(dir, "bin", "moto_server"), "-H", "127.0.0.1", "-p", "0")
	cmd.Env = cloudtest.Environ()
	cmd.Stderr = output
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })

	listening := regexp.MustCompile(`http://(127\.0\.0\.1:\d+)\s`)
	require.Eventually(t, func() bool { return listening.MatchString(output.String()) }, patience, 50*time.Millisecond, "%s", output)
	return &moto{t: t, url: &url.URL{Scheme: "http", Host: listening.FindStringSubmatch(output.String())[1]}}
}

func (m *moto) call(service string, header http.Header, body []byte) []byte {
	req, err := http.NewRequestWithContext(m.t.Context(), http.MethodPost, m.url.String(), bytes.NewReader(body))
	require.NoError(m.t, err)
	req.Header = header
	req.Close = true
	require.NoError(m.t, awsauth.NewSigner(service, awstest.Region, awstest.Credentials, nil).Sign(m.t.Context(), req))

	response, err := http.DefaultClient.Do(req)
	require.NoError(m.t, err)
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	require.NoError(m.t, err)
	require.Equal(m.t, http.StatusOK, response.StatusCode, "%s", answer)
	return answer
}

func (m *moto) sqs(action, format string, args ...any) []byte {
	header := http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS." + action}}
	return m.call("sqs", header, fmt.Appendf(nil, format, args...))
}

func (m *moto) sns(form string) {
	m.call("sns", http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, []byte("Version=2010-03-31&"+form))
}

// createFIFO creates a queue, and a topic of the same name that delivers to it.
func (m *moto) createFIFO(name string) {
	const attribute = "&Attributes.entry.1.key=%s&Attributes.entry.1.value=true"
	arn := awstest.Region + ":" + awstest.Account + ":" + name

	m.sqs("CreateQueue", `{"QueueName":%q,"Attributes":{"FifoQueue":"true"}}`, name)
	m.sns("Action=CreateTopic&Name=" + name + fmt.Sprintf(attribute, "FifoTopic"))
	m.sns("Action=Subscribe&Protocol=sqs&TopicArn=arn:aws:sns:" + arn + "&Endpoint=arn:aws:sqs:" + arn + fmt.Sprintf(attribute, "RawMessageDelivery"))
}

type receivedMessage struct {
	Body              string
	ReceiptHandle     string
	MessageAttributes map[string]sqsAttribute
}

// drain receives and deletes all messages of a queue.
func (m *moto) drain(name string) (all []receivedMessage) {
	address := queueURL(awstest.Region, awstest.Account, name)
	for {
		var answer struct{ Messages []receivedMessage }
		body := m.sqs("ReceiveMessage", `{"QueueUrl":%q,"MaxNumberOfMessages":10,"MessageAttributeNames":["All"]}`, address)
		require.NoError(m.t, json.Unmarshal(body, &answer))
		if len(answer.Messages) == 0 {
			return all
		}

		all = append(all, answer.Messages...)
		for _, message := range answer.Messages {
			m.sqs("DeleteMessage", `{"QueueUrl":%q,"ReceiptHandle":%q}`, address, message.ReceiptHandle)
		}
	}
}

// losingProxy passes on every request, but cuts the connection in place of every fifth answer.
type losingProxy struct {
	next *httputil.ReverseProxy

	mu       sync.Mutex // moto's deduplication is not safe for concurrent use
	requests int
}

func (p *losingProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.requests++
	if p.requests%5 == 0 {
		p.next.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}
	p.next.ServeHTTP(w, r)
}

func TestSystemFIFOLedgerIsExactDespiteLostAcknowledgements(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := startMoto(t)

	forEachService(t, func(t *testing.T, service string) {
		m := &moto{t: t, url: server.url}
		name := "from-" + service + ".fifo"
		m.createFIFO(name)

		forwarder := httputil.NewSingleHostReverseProxy(m.url)
		forwarder.Transport = &http.Transport{DisableKeepAlives: true}
		proxy := httptest.NewServer(&losingProxy{next: forwarder})
		t.Cleanup(proxy.Close)

		p, _ := connect(t, service+"://"+account+name+"?endpoint="+proxy.URL)
		require.NoError(t, p.Ping(t.Context()))

		// Each key exists in two tenants. An event without a key has no order, so it gets a ledger entry of its own.
		entry := func(id, tenant, key string) string {
			if key == "" {
				return id
			}
			return tenant + " " + key
		}

		want := map[string][]string{}
		events := newEvents(220)
		for i := range events {
			e := &events[i]
			e.Tenant = fmt.Sprint("tenant-", i%2)
			e.Key = fmt.Sprint("Schlüssel ", i%5)
			e.Ordered = i < 200
			if !e.Ordered {
				e.Key = ""
			}
			e.Body = fmt.Appendf(nil, `{"n":%d,"text":"a+b & <ü>"}`, i/20) // equal bodies are no duplicates
			e.Headers = map[string]string{"Content-Type": "application/json"}

			key := entry(e.ID.String(), e.Tenant, e.Key)
			want[key] = append(want[key], e.ID.String()+string(e.Body))
		}

		o := newOutbox(t)
		o.write(events...)
		relay, stop := o.relay(notifyq.RelayConfig{Publisher: p, Topics: "*", Retry: shortBackoff, Timeout: patience})
		o.await(len(events), `published_at is not null`)
		stop()
		require.GreaterOrEqual(t, relay.Stats().Failed, int64(len(events)/5))
		t.Logf("%d acknowledgements were lost", relay.Stats().Failed)

		got := map[string][]string{}
		for _, message := range m.drain(name) {
			attribute := func(name string) string { return message.MessageAttributes[name].StringValue }
			require.Equal(t, "application/json", attribute("Content-Type"))

			key := entry(attribute("Notifyq-Id"), attribute("Notifyq-Tenant"), attribute("Notifyq-Key"))
			got[key] = append(got[key], attribute("Notifyq-Id")+message.Body)
		}
		require.Equal(t, want, got)

		missing, _ := connect(t, service+"://"+account+"missing?endpoint="+m.url.String())
		requireOutcome(t, missing.Ping(t.Context()), "rejected", "does not exist")
		requireOutcome(t, publish(t, missing, newEvent()), "rejected", "does not exist")
	})
}
