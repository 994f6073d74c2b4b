// Command kerberos is the franz-go client of tests/kerberos/clients.py, which describes its arguments and output.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
)

var actions = map[string]func(options []kgo.Opt, topic string) error{
	"round-trip":     roundTrip,
	"reauthenticate": reauthenticate,
}

func main() {
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(must(os.ReadFile(os.Args[1])))
	for _, attempt := range os.Args[2:] {
		fields := strings.Split(attempt, ",")
		user, realm, _ := strings.Cut(fields[3], "@")
		login := client.NewWithKeytab(user, realm, must(keytab.Load(fields[4])), must(config.Load(os.Getenv("KRB5_CONFIG"))))
		options := []kgo.Opt{
			kgo.SeedBrokers(fields[1]),
			kgo.SASL(kerberos.Auth{Client: login, Service: "kafka"}.AsMechanism()),
			kgo.DisableIdempotentWrite(),
		}
		if fields[2] == "SASL_SSL" {
			options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}))
		}
		switch err := actions[fields[0]](options, fields[5]); {
		case err == nil:
			fmt.Println("ok")
		case errors.Is(err, kerr.SaslAuthenticationFailed):
			fmt.Println("refused")
		case errors.Is(err, kerr.TopicAuthorizationFailed):
			fmt.Println("denied")
		default:
			log.Fatalf("%s: %v", attempt, err)
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func produce(producer *kgo.Client, topic, value string) (*kgo.Record, error) {
	return producer.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Value: []byte(value)}).First()
}

func roundTrip(options []kgo.Opt, topic string) error {
	producer := must(kgo.NewClient(options...))
	defer producer.Close()
	// A producer would retry a refused login.
	if err := producer.Ping(context.Background()); err != nil {
		return err
	}
	value := rand.Text()
	written, err := produce(producer, topic, value)
	if err != nil {
		return err
	}
	start := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(written.Offset)}}
	consumer := must(kgo.NewClient(append(options, kgo.ConsumePartitions(start), kgo.FetchMaxWait(100*time.Millisecond))...))
	defer consumer.Close()
	fetches := consumer.PollRecords(context.Background(), 1)
	if read := string(must(fetches.Records(), fetches.Err())[0].Value); read != value {
		return fmt.Errorf("wrote %q and read %q", value, read)
	}
	return nil
}

// reauthenticate produces until the client has renewed its session.
func reauthenticate(options []kgo.Opt, topic string) error {
	var counts loginCounts
	producer := must(kgo.NewClient(append(options, kgo.WithHooks(&counts), kgo.ProducerLinger(0))...))
	defer producer.Close()
	for counts.handshakes.Load() <= counts.connections.Load() {
		if _, err := produce(producer, topic, "before"); err != nil {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
	_, err := produce(producer, topic, "after")
	return err
}

// loginCounts has more handshakes than connections only after a re-authentication.
type loginCounts struct{ connections, handshakes atomic.Int64 }

func (c *loginCounts) OnBrokerConnect(kgo.BrokerMetadata, time.Duration, net.Conn, error) {
	c.connections.Add(1)
}

func (c *loginCounts) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.SASLHandshake.Int16() && err == nil {
		c.handshakes.Add(1)
	}
}
