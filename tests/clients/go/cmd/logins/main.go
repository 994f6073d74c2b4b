// Command logins is the Go client of authentication.sh: logins kafka-go|franz-go|sarama.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	franzsasl "github.com/twmb/franz-go/pkg/sasl"
	franzoauth "github.com/twmb/franz-go/pkg/sasl/oauth"
	franzplain "github.com/twmb/franz-go/pkg/sasl/plain"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"
	xdg "github.com/xdg-go/scram"
)

const (
	topic     = "logins"
	user      = "alice"
	mutualTLS = "mutual-TLS"
)

type login struct {
	mechanism, password, broker string
	tls                         *tls.Config
}

var libraries = map[string]struct {
	// roundTrip writes a value and reads it back. It returns the error of the login and exits on any other.
	roundTrip func(login, []byte) ([]byte, error)
	refusal   error
}{
	"kafka-go": {withKafkaGo, kafka.SASLAuthenticationFailed},
	"franz-go": {withFranz, kerr.SaslAuthenticationFailed},
	"sarama":   {withSarama, sarama.ErrSASLAuthenticationFailed},
}

func main() {
	time.AfterFunc(time.Minute, func() { log.Fatal("timed out") })
	library := libraries[os.Args[1]]
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", mutualTLS} {
		value := rand.Text()
		read, err := library.roundTrip(newLogin(mechanism, os.Getenv("PASSWORD")), []byte(value))
		if string(read) != value {
			log.Fatalf("%s: wrote %q and read %q: %v", mechanism, value, read, err)
		}
		fmt.Println("ok", mechanism)
	}
	if _, err := library.roundTrip(newLogin("SCRAM-SHA-512", "wrong"), nil); !errors.Is(err, library.refusal) {
		log.Fatalf("a wrong password gave: %v", err)
	}
	fmt.Println("ok wrong password")
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func secret(name string) []byte { return must(os.ReadFile(filepath.Join(os.Getenv("SECRETS"), name))) }

func newLogin(mechanism, password string) login {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(secret("ca.pem"))
	if mechanism != mutualTLS {
		return login{mechanism, password, os.Getenv("SASL_BROKER"), config}
	}
	config.Certificates = []tls.Certificate{must(tls.X509KeyPair(secret("alice.pem"), secret("alice.key")))}
	return login{mechanism, password, os.Getenv("MUTUAL_BROKER"), config}
}

func withKafkaGo(l login, value []byte) ([]byte, error) {
	mechanism := map[string]sasl.Mechanism{
		"PLAIN":         plain.Mechanism{Username: user, Password: l.password},
		"SCRAM-SHA-256": must(scram.Mechanism(scram.SHA256, user, l.password)),
		"SCRAM-SHA-512": must(scram.Mechanism(scram.SHA512, user, l.password)),
		"OAUTHBEARER":   bearer{},
	}[l.mechanism]
	// Dialer and Transport each have their own SASL code.
	dialer := kafka.Dialer{TLS: l.tls, SASLMechanism: mechanism}
	conn, err := dialer.DialLeader(context.Background(), "tcp", l.broker, topic, 0)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	client := kafka.Client{Addr: kafka.TCP(l.broker), Transport: &kafka.Transport{TLS: l.tls, SASL: mechanism}}
	records := kafka.NewRecordReader(kafka.Record{Value: kafka.NewBytes(value)})
	request := &kafka.ProduceRequest{Topic: topic, RequiredAcks: kafka.RequireAll, Records: records}
	must(conn.Seek(must(client.Produce(context.Background(), request)).BaseOffset, kafka.SeekAbsolute))
	return must(conn.ReadMessage(1 << 20)).Value, nil
}

func withFranz(l login, value []byte) ([]byte, error) {
	mechanisms := map[string][]franzsasl.Mechanism{
		"PLAIN":         {franzplain.Auth{User: user, Pass: l.password}.AsMechanism()},
		"SCRAM-SHA-256": {franzscram.Auth{User: user, Pass: l.password}.AsSha256Mechanism()},
		"SCRAM-SHA-512": {franzscram.Auth{User: user, Pass: l.password}.AsSha512Mechanism()},
		"OAUTHBEARER":   {franzoauth.Auth{Token: string(secret("token"))}.AsMechanism()},
	}[l.mechanism]
	options := []kgo.Opt{kgo.SeedBrokers(l.broker), kgo.DialTLSConfig(l.tls), kgo.SASL(mechanisms...)}
	producer := must(kgo.NewClient(options...))
	defer producer.Close()
	if err := producer.Ping(context.Background()); err != nil {
		return nil, err
	}
	written := must(producer.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Value: value}).First())
	start := map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(written.Offset)}}
	consumer := must(kgo.NewClient(append(options, kgo.ConsumePartitions(start))...))
	defer consumer.Close()
	fetches := consumer.PollRecords(context.Background(), 1)
	return must(fetches.Records(), fetches.Err())[0].Value, nil
}

func withSarama(l login, value []byte) ([]byte, error) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.MaxWaitTime = 10 * time.Millisecond
	config.Metadata.Retry.Max = 0
	config.Net.TLS.Enable, config.Net.TLS.Config = true, l.tls
	auth := &config.Net.SASL
	auth.Enable, auth.Mechanism = l.mechanism != mutualTLS, sarama.SASLMechanism(l.mechanism)
	auth.User, auth.Password, auth.TokenProvider = user, l.password, bearer{}
	hash := map[string]xdg.HashGeneratorFcn{"SCRAM-SHA-256": xdg.SHA256, "SCRAM-SHA-512": xdg.SHA512}[l.mechanism]
	auth.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{hash: hash} }
	client, err := sarama.NewClient([]string{l.broker}, config)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	message := &sarama.ProducerMessage{Topic: topic, Value: sarama.ByteEncoder(value)}
	_, offset, err := must(sarama.NewSyncProducerFromClient(client)).SendMessage(message)
	consumer := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(topic, 0, must(offset, err)))
	defer consumer.Close()
	return (<-consumer.Messages()).Value, nil
}

// saramaScram supplies the SCRAM client that sarama leaves to its users.
type saramaScram struct {
	*xdg.ClientConversation
	hash xdg.HashGeneratorFcn
}

func (s *saramaScram) Begin(user, password, authorizationID string) error {
	s.ClientConversation = must(s.hash.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

// bearer is sarama's token provider, and the OAUTHBEARER mechanism that kafka-go leaves to its users.
type bearer struct{}

func (bearer) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(secret("token"))}, nil
}

func (bearer) Name() string { return "OAUTHBEARER" }

func (b bearer) Start(context.Context) (sasl.StateMachine, []byte, error) {
	return b, fmt.Appendf(nil, "n,,\x01auth=Bearer %s\x01\x01", secret("token")), nil
}

func (bearer) Next(_ context.Context, challenge []byte) (bool, []byte, error) {
	return len(challenge) == 0, []byte{1}, nil
}
