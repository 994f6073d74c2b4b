// Sweep produces one record to every partition of the named topics, with acks=all, for each line of its standard input.
// It prints a line once all of them are acknowledged.
//
//	sweep -brokers HOST:PORT,... -partitions 100 TOPIC...
//
// franz-go sends one request for all partitions of a leader, so a sweep of thousands takes a fraction of a second.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	brokers    = flag.String("brokers", "", "bootstrap servers")
	partitions = flag.Int("partitions", 1, "partitions of each topic")
	timeout    = flag.Duration("timeout", 10*time.Minute, "limit of one sweep")
)

func main() {
	flag.Parse()
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(*brokers, ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(flag.NArg()**partitions),
		kgo.ManualFlushing(),
		kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }),
		kgo.MetadataMinAge(100*time.Millisecond),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		sweep(client)
		fmt.Println("acknowledged")
	}
}

func sweep(client *kgo.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	value := make([]byte, 100)
	for _, topic := range flag.Args() {
		for partition := range *partitions {
			record := &kgo.Record{Topic: topic, Partition: int32(partition), Value: value}
			client.Produce(ctx, record, func(record *kgo.Record, err error) {
				if err != nil {
					log.Fatalf("failed to produce to %s-%d: %v", record.Topic, record.Partition, err)
				}
			})
		}
	}
	if err := client.Flush(ctx); err != nil {
		log.Fatalf("records are not acknowledged: %v", err)
	}
}
