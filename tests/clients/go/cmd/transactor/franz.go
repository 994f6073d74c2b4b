package main

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

type franzProducer struct {
	client *kgo.Client
	id     string
}

func openFranz(id string, timeout time.Duration) (producer, error) {
	// The last version that identifies topics by name.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 5)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AlwaysRetryEOF(), kgo.TransactionalID(id), kgo.TransactionTimeout(timeout),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond), kgo.MaxVersions(versions),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }), kgo.RequestRetries(200))
	if err == nil {
		_, _, err = client.ProducerID(ctx)
	}
	return franzProducer{client, id}, err
}

func (p franzProducer) begin() error { return p.client.BeginTransaction() }

func (p franzProducer) send(topic string, partition int32, value string) error {
	return p.client.ProduceSync(ctx, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}).FirstErr()
}

// franz-go commits offsets only for group members, so this is a raw request. It needs transaction.version 2.
func (p franzProducer) offsets(group, topic string, offset int64) (err error) {
	request := kmsg.NewPtrTxnOffsetCommitRequest()
	request.TransactionalID, request.Group = p.id, group
	if request.ProducerID, request.ProducerEpoch, err = p.client.ProducerID(ctx); err != nil {
		return err
	}
	partitions := []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}
	request.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: partitions}}
	retriable := func(err error) bool { return kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions) }
	return retry(retriable, func() error {
		response, err := request.RequestWith(ctx, p.client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
	})
}

func (p franzProducer) end(commit bool) error {
	return p.client.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func readFranz(topic string, partition int32) (values []string, err error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AlwaysRetryEOF(), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			if string(record.Value) == "end" {
				return values, nil
			}
			values = append(values, string(record.Value))
		}
	}
}
