package main

import (
	"bytes"
	"crypto/md5"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/rabbitmq"
)

const (
	kcatRecord = `{"topic":"orders","partition":1,"offset":7,"tstype":"create","ts":1767225600123,"broker":1,"headers":["h","1","h",null],"key":"A1","payload":"secret é"}`
	rpkRecord  = `{"topic":"orders","key":"A1","value":"secret é","headers":[{"key":"h","value":"1"}],"timestamp":1767225600123,"partition":1,"offset":7}`
	rabbitGet  = `{"payload_bytes":9,"redelivered":false,"exchange":"shop","routing_key":"A1","message_count":0,"properties":{"timestamp":1767225600,` +
		`"message_id":"m1","headers":{"N":7,"b":"Not UTF-8, base64 is: /w=="},"type":"paid"},"payload":"secret é","payload_encoding":"string"}`
)

func sqsReceived(body string) string {
	return fmt.Sprintf(`{"MessageId":"m1","ReceiptHandle":"r","MD5OfBody":"%x","Body":%q,"Attributes":{"SentTimestamp":"1767225600123","MessageGroupId":"A1"},`+
		`"MessageAttributes":{"b":{"BinaryValue":"/w==","DataType":"Binary"},"N":{"StringValue":"7","DataType":"Number"}}}`, md5.Sum([]byte(body)), body)
}

func sqsResponse(messages ...string) string {
	return `{"Messages":[` + strings.Join(messages, ",") + "]}"
}

// spelled returns everything that a source sets in a message.
func spelled(m *broker.Message) string {
	quote := func(b []byte) string {
		if b == nil {
			return "nil"
		}
		return fmt.Sprintf("%q", b)
	}
	parts := []string{m.ID, m.Source + "@" + m.Position.String(), m.Time.UTC().Format(time.RFC3339Nano), quote(m.Key), quote(m.Body)}
	for _, h := range m.Headers {
		parts = append(parts, h.Name+"="+quote(h.Value))
	}
	return strings.Join(parts, " ")
}

// saveRange runs a replay into a file, and returns the messages of that file.
func saveRange(t *testing.T, source string, flags ...string) (saved []*broker.Message, o output) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "saved.jsonl")
	o = (&terminal{t: t}).run(append([]string{"replay", "run", source, "--to", "file:" + path}, flags...)...)
	text, _ := os.ReadFile(path) // Without messages there is no file.
	for line := range bytes.Lines(text) {
		m, err := file.ParseLine(line)
		if err != nil {
			t.Fatal(err)
		}
		saved = append(saved, m)
	}
	return saved, o
}

func prettyDump(dump string) string {
	var pretty bytes.Buffer
	_ = json.Indent(&pretty, []byte(dump), "", "  ")
	return pretty.String() + "\n"
}

func TestReplayReadsDumps(t *testing.T) {
	t.Parallel()
	const (
		record   = `orders/1/7 kafka:orders/1@7 2026-01-01T00:00:00.123Z `
		received = `m1 sqs:q@ 2026-01-01T00:00:00.123Z "A1" "secret é" N="7" b="\xff" AWS.MessageGroupId="A1"`
		kcat     = `{"topic":"orders","partition":1,"offset":7,"tstype":"create","ts":1767225600123,`
	)
	for _, c := range []struct{ dump, want string }{
		{kcatRecord, record + `"A1" "secret é" h="1" h=nil`},
		{kcat + `"key":"","payload":null}`, record + `"" nil`},
		{kcat + `"headers":{"h":["1","2"],"G":"3"},"key":null,"payload":""}`, record + `nil "" h="1" h="2" G="3"`},
		{kcat + `"key":null,"payload":"\u0000` + "\xff" + `}\\"}`, record + `nil "\x00\xff}\\"`},
		{kcat + `"headers":["ackafter-created","2025-01-01T00:00:00Z"],"payload":"x"}`, `orders/1/7 kafka:orders/1@7 2025-01-01T00:00:00Z nil "x"`},
		{rpkRecord, record + `"A1" "secret é" h="1"`},
		{`{"topic":"orders","key":"A1","timestamp":1767225600123,"partition":1,"offset":7}`, record + `"A1" nil`},
		{"[" + rabbitGet + "]", `m1 rabbitmq:q@ 2026-01-01T00:00:00Z "A1" "secret é" type="paid" amqp-exchange="shop" N="7" b="\xff"`},
		{
			`[{"payload_bytes":1,"exchange":"","routing_key":"q","properties":[],"payload":"/w==","payload_encoding":"base64"}]`,
			` rabbitmq:q@ 0001-01-01T00:00:00Z "q" "\xff"`,
		},
		{
			`[{"payload_bytes":1,"routing_key":"q","properties":{"headers":{"a":"undefined","b":[{"c":"undefined"}]}},"payload":"x","payload_encoding":"string"}]`,
			` rabbitmq:q@ 0001-01-01T00:00:00Z "q" "x" a=nil b="[{\"c\":null}]"`,
		},
		{sqsResponse(sqsReceived("secret é")), received},
		{"[" + sqsReceived("secret é") + "]", received},
		{
			sqsResponse(`{"MessageId":"m1","ReceiptHandle":"r","Body":"-","MessageAttributes":{"ackafter-rest":{"StringValue":"{\"body\":\"nil\",\"key\":\"a b\"}"}}}`),
			`m1 sqs:q@ 0001-01-01T00:00:00Z "a b" nil`,
		},
	} {
		pretty := prettyDump(c.dump)
		files := []string{
			c.dump + c.dump,
			"[]\n" + c.dump + "\n% Reached end of topic orders [1] at offset 8\n" + sqsResponse() + pretty,
			"% Waiting for group rebalance\n% Group g rebalanced (memberid m): assigned: orders [1]\n" + c.dump + pretty,
			strings.Repeat("\ufeff"+strings.ReplaceAll(pretty, "\n", "\r\n"), 2),
		}
		if wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(pretty); err == nil && !strings.Contains(pretty, "\xff") {
			files = append(files, wide+wide)
		}
		for _, text := range files {
			saved, o := saveRange(t, replayFile(t, text), "--dump-queue", "q")
			o.expect(t, exitOK, "saved 2 messages")
			for _, m := range saved {
				if spelled(m) != c.want {
					t.Errorf("%q gives\n%s, want\n%s", text, spelled(m), c.want)
				}
			}
		}
	}
}

// Windows PowerShell decodes a program's output in the console's code page, and writes it as UTF-16.
func TestReplayRefusesMisdecodedFiles(t *testing.T) {
	t.Parallel()
	wide := func(text string) string {
		encoded, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
		noError(t, err)
		return replayFile(t, encoded)
	}
	for _, line := range []string{kcatRecord, rpkRecord, `{"content":{"body":{"text":"Größe é"}}}`} {
		for _, page := range []*charmap.Charmap{charmap.CodePage437, charmap.CodePage850} {
			misdecoded, err := page.NewDecoder().String(line)
			noError(t, err)
			_, o := saveRange(t, wide(misdecoded))
			o.expect(t, exitFailure, "line 1", "code page")
			// In UTF-8, such text comes from the producer.
			_, o = saveRange(t, replayFile(t, misdecoded))
			o.expect(t, exitOK, "saved 1 message")
		}
		_, o := saveRange(t, wide(line))
		o.expect(t, exitOK, "saved 1 message")
	}
}

func TestReplayRefusesLossyDumps(t *testing.T) {
	t.Parallel()
	edit := strings.ReplaceAll
	for dump, want := range map[string][]string{
		kcatRecord + "\n" + edit(kcatRecord, "é", "\ufffd"):        {"line 2, message 2", "U+FFFD", file.DumpKafka},
		edit(kcatRecord, `"secret é"`, `{"a":"secret"}`):           {"decoded", file.DumpKafka},
		edit(kcatRecord, `"secret é"`, `null,"payload_error":"x"`): {"could not decode"},
		edit(kcatRecord, `"payload"`, `"data"`):                    {"payload is missing"},
		edit(rpkRecord, "A1", `\ufffd`):                            {"field key holds U+FFFD"},
		edit(rpkRecord, `"1"`, `"\ufffd"`):                         {"headers[0].value holds U+FFFD"},
		edit(rpkRecord, `"value":"secret é"`, `"value_size":9`):    {"--meta-only"},
		edit(rpkRecord, `"value":"secret`, `"message":"secret`):    {"value is missing"},
		edit(rpkRecord, "é", "\xe9"):                               {"not UTF-8"},
		edit(rabbitGet, " é", ""):                                  {"has 6 bytes, but payload_bytes is 9", file.DumpRabbitMQ},
		edit(sqsResponse(sqsReceived("secret é")), "é", "?"):       {"MD5OfBody", file.DumpSQS},
		"+-------------+\n| routing_key |":                         {"table", file.DumpRabbitMQ},
		edit(rabbitGet, `"N":7`, `"N":"\ud800"`):                   {"properties.headers", "lone surrogate"},
		edit(sqsReceived("a"), "A1", `\ud800`):                     {"attributes", "lone surrogate"},
		"MESSAGES\tsecret":                                         {"table", file.DumpSQS},
		kcatRecord + "\n% ERROR: secret":                           {"standard error"},
		kcatRecord[:60] + "\n" + kcatRecord:                        {"line 1", "cut off"},
		exportLine(1, "{}") + rpkRecord:                            {"a file of its own"},
		`{"partition":0,"offset":1,"message":"secret"}`:            {"unknown tool"},
	} {
		saved, o := saveRange(t, replayFile(t, dump))
		o.expect(t, exitFailure, want...)
		o.lacks(t, "secret", "--plain-bodies")
		if len(saved) > 0 {
			t.Errorf("%q: messages were saved", dump)
		}
	}
}

func readDump(dump []byte) (err error) {
	r := file.NewReader(bytes.NewReader(dump), file.Options{}, new(display.Notes))
	for err == nil {
		_, err = r.Next(0, math.MaxInt64)
	}
	return err
}

var sampleDumps = []string{kcatRecord, rpkRecord, "[" + rabbitGet + "," + rabbitGet + "]", sqsResponse(sqsReceived("a"), sqsReceived("b"))}

func TestReplayNoticesEveryCutOfADump(t *testing.T) {
	t.Parallel()
	for _, dump := range sampleDumps {
		for end := 1; end < len(dump); end++ {
			if err := readDump([]byte(dump + dump[:end])); !strings.Contains(err.Error(), "cut off") {
				t.Fatalf("%q: %v", dump[:end], err)
			}
		}
	}
}

func FuzzReplayDump(f *testing.F) {
	for _, dump := range sampleDumps {
		f.Add([]byte(dump))
	}
	f.Fuzz(func(t *testing.T, dump []byte) {
		testenv.BoundAllocation(t, 2000*len(dump), func() { _ = readDump(dump) })
	})
}

func TestReplayResumesWithinALineOfADump(t *testing.T) {
	t.Parallel()
	source := replayFile(t, sqsResponse(sqsReceived("a"), sqsReceived("b"))+sqsResponse(sqsReceived("c"), sqsReceived("d")))
	_, o := saveRange(t, source, "--limit", "1")
	o.expect(t, exitOK, "another file and --from-offset 2\n", "--dump-queue")
	if saved, _ := saveRange(t, source, "--from-offset", "2", "--to-offset", "4"); len(saved) != 2 || string(saved[0].Body) != "b" {
		t.Errorf("saved %+v", saved)
	}
}

func TestPlainBodiesWarnsOfEnvelopes(t *testing.T) {
	t.Parallel()
	for _, dump := range sampleDumps[1:] {
		saved, o := saveRange(t, replayFile(t, dump), "--plain-bodies")
		o.expect(t, exitOK, "WARNING", "whole envelope")
		if len(saved) != 1 || string(saved[0].Body) != dump {
			t.Errorf("saved %+v", saved)
		}
		_, o = saveRange(t, replayFile(t, prettyDump(dump)), "--plain-bodies")
		o.expect(t, exitFailure, "leave out --plain-bodies")
		o.lacks(t, "jq")
	}
}

// rabbitmqadmin prints the answer of the management API.
func TestRealDumpOfRabbitMQEqualsTheSource(t *testing.T) {
	t.Parallel()
	address := testenv.Server(t, "ACKAFTER_TEST_RABBITMQ")
	management := testenv.Server(t, "ACKAFTER_TEST_RABBITMQ_MANAGEMENT")
	conn, err := amqp.Dial(address)
	stopOn(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	stopOn(t, err)
	queue := fmt.Sprintf("ackafter-dump-%d", time.Now().UnixNano())
	_, err = ch.QueueDeclare(queue, true, false, false, false, nil)
	stopOn(t, err)
	t.Cleanup(func() { _, _ = ch.QueueDelete(queue, false, false, false) })
	stopOn(t, ch.Confirm(false))
	for _, p := range []amqp.Publishing{{}, {
		Body: bytes.Repeat([]byte{0xff}, 100), MessageId: "m1", Timestamp: pinned, Priority: 3, ContentType: "a", ContentEncoding: "b",
		CorrelationId: "c", ReplyTo: "d", Type: "e", AppId: "f", Expiration: "600000",
		Headers: amqp.Table{
			"Text": "é", "long": int64(math.MaxInt64), "float": 2.0, "bool": true, "binary": bytes.Repeat([]byte{0xff}, 100), "user-id": "x",
			"table": amqp.Table{"a": []any{int32(1), "<"}}, "x-death": []any{amqp.Table{"time": pinned}},
		},
	}} {
		confirmation, err := ch.PublishWithDeferredConfirmWithContext(t.Context(), "", queue, true, false, p)
		stopOn(t, err)
		confirmation.Wait()
	}
	get := strings.NewReader(`{"count":2,"ackmode":"ack_requeue_true","encoding":"auto"}`)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, management+"/api/queues/%2F/"+queue+"/get", get)
	stopOn(t, err)
	request.Close = true
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	stopOn(t, err)
	defer response.Body.Close()
	dump, err := io.ReadAll(response.Body)
	stopOn(t, err)
	saved, o := saveRange(t, replayFile(t, string(dump)))
	o.expect(t, exitOK, "saved 2 messages")

	source, err := rabbitmq.Open(t.Context(), []string{address}, queue, &rabbitmq.Config{Logger: quiet()})
	stopOn(t, err)
	defer source.Close(t.Context())
	for i, m := range ackAll(t, source, len(saved)) {
		if spelled(saved[i]) != spelled(m) {
			t.Errorf("the dump gives\n%s, the source\n%s", spelled(saved[i]), spelled(m))
		}
	}
}

func stopOn(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
