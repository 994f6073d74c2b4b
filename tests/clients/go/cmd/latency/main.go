// Latency sends keyed records of 1 KiB at a fixed rate with two idempotent producers of franz-go (acks=all, linger 1 ms),
// reads them with two consumers, and prints the end-to-end latency as `millstream bench --json` does. Latency counts
// from the time at which a record was due. The topic must exist and be empty.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	clients     = 2
	recordBytes = 1024
)

var (
	broker     = flag.String("broker", "", "address of a broker")
	topic      = flag.String("topic", "", "the topic")
	partitions = flag.Int("partitions", 100, "its partitions")
	rate       = flag.Float64("rate", 60000, "records per second")
	warmup     = flag.Duration("warmup", 5*time.Second, "load before the measurement")
	duration   = flag.Duration("duration", 80*time.Second, "length of the measurement")
)

func connect(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(*broker))...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// produce sends every record whose number leaves this remainder. A value begins with the time at which it was due.
func produce(start time.Time, remainder, total int) {
	client := connect(kgo.DefaultProduceTopic(*topic), kgo.ProducerLinger(time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	payload := make([]byte, recordBytes)
	_, _ = rand.Read(payload)
	for number := remainder; number < total; number += clients {
		due := time.Duration(float64(number) / *rate * float64(time.Second))
		time.Sleep(due - time.Since(start))
		value := slices.Clone(payload)
		binary.BigEndian.PutUint64(value, uint64(due))
		client.Produce(context.Background(), &kgo.Record{Key: value[:8], Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				log.Fatal(err)
			}
		})
	}
	if err := client.Flush(context.Background()); err != nil {
		log.Fatal(err)
	}
}

// consume reads every partition whose number leaves this remainder, until the context ends.
func consume(ctx context.Context, start time.Time, remainder int, received func(due, now time.Duration)) {
	assigned := map[int32]kgo.Offset{}
	for partition := remainder; partition < *partitions; partition += clients {
		assigned[int32(partition)] = kgo.NewOffset().AtStart()
	}
	client := connect(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{*topic: assigned}))
	defer client.Close()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		now := time.Since(start)
		fetches.EachRecord(func(record *kgo.Record) {
			received(time.Duration(binary.BigEndian.Uint64(record.Value)), now)
		})
	}
}

// percentile sorts the values.
func percentile(values []time.Duration, percent int) time.Duration {
	slices.Sort(values)
	return values[len(values)*percent/100]
}

func main() {
	flag.Parse()
	total := int(*rate * (*warmup + *duration).Seconds())
	ctx, finish := context.WithTimeout(context.Background(), *warmup+*duration+time.Minute)
	defer finish()

	var lock sync.Mutex
	// By the second in which the record was due.
	count, bySecond := 0, map[time.Duration][]time.Duration{}
	received := func(due, now time.Duration) {
		lock.Lock()
		defer lock.Unlock()
		if due >= *warmup {
			second := (due - *warmup) / time.Second
			bySecond[second] = append(bySecond[second], now-due)
		}
		if count++; count == total {
			finish()
		}
	}
	var running sync.WaitGroup
	start := time.Now()
	for remainder := range clients {
		running.Go(func() { produce(start, remainder, total) })
		running.Go(func() { consume(ctx, start, remainder, received) })
	}
	running.Wait()
	if count != total {
		log.Fatalf("%d of %d records arrived", count, total)
	}

	seconds := (time.Since(start) - *warmup).Seconds()
	var latencies, tails []time.Duration
	for _, ofSecond := range bySecond {
		latencies = append(latencies, ofSecond...)
		tails = append(tails, percentile(ofSecond, 99))
	}
	at := func(percent int) int64 { return percentile(latencies, percent).Microseconds() }
	err := json.NewEncoder(os.Stdout).Encode(map[string]any{
		"produced":              map[string]float64{"records_per_second": float64(len(latencies)) / seconds},
		"latency_us":            map[string]any{"end_to_end": map[string]int64{"p50": at(50), "p99": at(99)}},
		"typical_second_p99_us": percentile(tails, 50).Microseconds(),
		"kept_up":               seconds < duration.Seconds()+1,
		"warnings":              []string{},
	})
	if err != nil {
		log.Fatal(err)
	}
}
