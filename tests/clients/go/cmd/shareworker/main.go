// Command shareworker hosts franz-go share consumers. tests/clients/shares.py drives it and describes its input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	maxRecords = 5
	// The driver sets locks of one second where records are renewed or stall.
	outlast = 2500 * time.Millisecond
)

func main() {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		go run(words[0], words[1])
	}
}

func run(name, queue string) {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.AlwaysRetryEOF(),
		kgo.SeedBrokers(strings.Split(os.Getenv("BROKER"), ",")...),
		kgo.ShareGroup(queue),
		kgo.ConsumeTopics(queue),
		kgo.ShareMaxRecords(maxRecords),
		kgo.ShareMaxRecordsStrict(),
		kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					failed.Store(true)
				}
			}
		}),
	)
	if err != nil {
		panic(err)
	}
	ctx := context.Background()
	report := func(event string, records []*kgo.Record) {
		for _, r := range records {
			fmt.Println(name, event, time.Now().UnixMicro(), r.Partition, r.Offset, r.DeliveryCount())
		}
	}
	fmt.Println(name, "polling", time.Now().UnixMicro())
	for {
		fetches := client.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Fprintln(os.Stderr, name, err) })
		records := fetches.Records()
		report("received", records)
		for _, record := range records {
			script := strings.Split(string(record.Value), ",")
			status := kgo.AckAccept
			switch script[min(int(record.DeliveryCount()), len(script))-1] {
			case "release":
				status = kgo.AckRelease
			case "reject":
				status = kgo.AckReject
			case "work":
				time.Sleep(5 * time.Millisecond)
			case "stall":
				time.Sleep(outlast)
			case "hang":
				select {}
			case "renew":
				for began := time.Now(); time.Since(began) < outlast; time.Sleep(100 * time.Millisecond) {
					record.Ack(kgo.AckRenew)
					_ = client.FlushAcks(ctx)
				}
			}
			report("finished", []*kgo.Record{record})
			record.Ack(status)
		}
		if err := client.FlushAcks(ctx); failed.Swap(false) || err != nil {
			report("failed", records)
		} else {
			report("answered", records)
		}
	}
}
