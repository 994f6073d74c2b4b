// Command tlsclient is the franz-go client of tls.py, which describes its arguments, input and output.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

var versions = map[string]uint16{"TLSv1.2": tls.VersionTLS12, "TLSv1.3": tls.VersionTLS13}

func main() {
	var client *kgo.Client
	input := bufio.NewScanner(os.Stdin)
	input.Buffer(nil, 64<<20)
	for input.Scan() {
		switch words := strings.Fields(input.Text()); words[0] {
		case "open":
			if client != nil {
				client.Close()
			}
			client = open(os.Args[1], versions[os.Args[2]], words[1], words[2])
			fmt.Println("ok")
		case "write":
			fmt.Println(write(client, words[1], words[2:]))
		case "read":
			fmt.Println(read(client, must(strconv.Atoi(words[1]))))
		default:
			log.Fatalf("unknown command %q", words[0])
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

// open returns a client that produces idempotently and consumes, each on a connection of its own.
func open(broker string, version uint16, topic, authority string) *kgo.Client {
	config := &tls.Config{MinVersion: version, MaxVersion: version, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(authority)))
	config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair("alice.crt", "alice.key"))}
	return must(kgo.NewClient(
		kgo.SeedBrokers(broker),
		kgo.DialTLSConfig(config),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
		kgo.ConnIdleTimeout(10*time.Minute),
		// A retry waits for the next metadata refresh.
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(0)}}),
		kgo.FetchMaxPartitionBytes(16<<20),
	))
}

func write(client *kgo.Client, topic string, values []string) string {
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: topic, Value: []byte(value)})
	}
	err := client.ProduceSync(context.Background(), records...).FirstErr()
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return "denied"
	}
	return must("ok", err)
}

func read(client *kgo.Client, count int) string {
	var values []string
	for len(values) < count {
		fetches := client.PollFetches(context.Background())
		for _, record := range must(fetches.Records(), fetches.Err()) {
			values = append(values, string(record.Value))
		}
	}
	return strings.Join(values, " ")
}
