package main

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type (
	franz         struct{}
	franzProducer struct{ client *kgo.Client }
	franzAdmin    struct {
		*kadm.Client
		raw *kgo.Client
	}
)

func franzClient(s step, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(s.Brokers...), kgo.MetadataMinAge(backoff),
		kgo.RequestTimeoutOverhead(timeout), kgo.DisableClientMetrics())...)
}

func (franz) admin(s step) (admin, error) {
	client, err := franzClient(s)
	if err != nil {
		return nil, err
	}
	a := franzAdmin{kadm.NewClient(client), client}
	a.SetTimeoutMillis(int32(timeout.Milliseconds()))
	return a, nil
}

func (a franzAdmin) close() { a.Close() }

func (a franzAdmin) create(ctx context.Context, s step) (map[string]error, error) {
	responses, err := a.CreateTopics(ctx, s.Partitions, s.Replicas, s.Settings, s.Topics...)
	errs := map[string]error{}
	for topic, response := range responses {
		errs[topic] = response.Err
	}
	return errs, err
}

func (a franzAdmin) grow(ctx context.Context, s step) (map[string]error, error) {
	responses, err := a.UpdatePartitions(ctx, int(s.Partitions), s.Topics...)
	errs := map[string]error{}
	for topic, response := range responses {
		errs[topic] = response.Err
	}
	return errs, err
}

func (a franzAdmin) configure(ctx context.Context, s step) error {
	var changes []kadm.AlterConfig
	for name, value := range s.Settings {
		change := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: value}
		if value == nil {
			change.Op = kadm.DeleteConfig
		}
		changes = append(changes, change)
	}
	responses, err := a.AlterTopicConfigs(ctx, changes, s.Topic)
	if err != nil {
		return err
	}
	return responses[0].Err
}

func (a franzAdmin) describe(ctx context.Context, s step) (map[string]string, error) {
	responses, err := a.DescribeTopicConfigs(ctx, s.Topic)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, setting := range responses[0].Configs {
		if slices.Contains(s.Names, setting.Key) {
			values[setting.Key] = setting.MaybeValue()
		}
	}
	return values, responses[0].Err
}

func franzOffset(s step) (offsets kadm.Offsets) {
	offsets.AddOffset(s.Topic, s.Partition, s.Offset, -1)
	return offsets
}

func (a franzAdmin) deleteRecords(ctx context.Context, s step) error {
	responses, err := a.DeleteRecords(ctx, franzOffset(s))
	return cmp.Or(err, responses.Error())
}

// kadm lists whole topics, and replaces the answer "no such record" with the end offset, so this is a raw request.
func (a franzAdmin) offset(ctx context.Context, s step) (int64, error) {
	request, partition := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	partition.Partition, partition.Timestamp = s.Partition, s.Timestamp
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: s.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	if s.ReadCommitted {
		request.IsolationLevel = 1
	}
	response, err := request.RequestWith(ctx, a.raw)
	if err != nil {
		return 0, err
	}
	found := response.Topics[0].Partitions[0]
	return found.Offset, kerr.ErrorForCode(found.ErrorCode)
}

func (a franzAdmin) commit(ctx context.Context, s step) error {
	return a.CommitAllOffsets(ctx, s.Group, franzOffset(s))
}

func (a franzAdmin) committed(ctx context.Context, s step) (map[int32]int64, error) {
	responses, err := a.FetchOffsets(ctx, s.Group)
	offsets := map[int32]int64{}
	for partition, response := range responses[s.Topic] {
		offsets[partition] = response.At
	}
	return offsets, cmp.Or(err, responses.Error())
}

func (franz) open(s step) (producer, error) {
	codec := map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression()}[s.Codec]
	options := map[string][]kgo.Opt{
		"leader":        {kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck())},
		"all":           {kgo.DisableIdempotentWrite()},
		"transactional": {kgo.TransactionalID(s.Producer), kgo.TransactionTimeout(5 * timeout)},
	}[s.Guarantee]
	client, err := franzClient(s, append(options, kgo.ProducerBatchCompression(codec), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProduceRequestTimeout(timeout))...)
	return franzProducer{client}, err
}

func (p franzProducer) begin() error { return p.client.BeginTransaction() }
func (p franzProducer) close()       { p.client.Close() }

func (p franzProducer) end(ctx context.Context, commit bool) error {
	return p.client.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func (p franzProducer) produce(ctx context.Context, s step) ([]int64, error) {
	offsets, errs := make([]int64, len(s.Records)), make([]error, len(s.Records))
	// The client cancels later requests with the context of a record, so that must outlive the step.
	lasting := context.WithoutCancel(ctx)
	for i, r := range s.Records {
		sent := &kgo.Record{Topic: s.Topic, Partition: r.Partition, Key: bytesOf(r.Key), Value: bytesOf(r.Value),
			Timestamp: time.UnixMilli(r.Timestamp)}
		if r.Header != nil {
			sent.Headers = []kgo.RecordHeader{{Key: headerName, Value: bytesOf(r.Header)}}
		}
		p.client.Produce(lasting, sent, func(r *kgo.Record, err error) { offsets[i], errs[i] = r.Offset, err })
	}
	if err := p.client.Flush(ctx); err != nil {
		return nil, err
	}
	return offsets, cmp.Or(errs...)
}

func franzConsumer(s step, options ...kgo.Opt) (*kgo.Client, error) {
	if s.ReadCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	return franzClient(s, append(options, kgo.FetchMaxWait(fetchWait), kgo.FetchMaxPartitionBytes(s.FetchBytes),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
}

func franzPoll(ctx context.Context, client *kgo.Client, got *progress) (polled []*kgo.Record, err error) {
	for !got.isDone() {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		for r := range fetches.RecordsAll() {
			var header *string
			for _, h := range r.Headers {
				header = textOf(h.Value)
			}
			got.add(record{r.Partition, r.Offset, r.Timestamp.UnixMilli(), textOf(r.Key), textOf(r.Value), header})
			polled = append(polled, r)
		}
	}
	return polled, nil
}

func (franz) read(ctx context.Context, s step, got *progress) error {
	first := map[string]map[int32]kgo.Offset{s.Topic: {s.Partition: kgo.NewOffset().At(s.Starts[0])}}
	client, err := franzConsumer(s, kgo.ConsumePartitions(first))
	if err != nil {
		return err
	}
	defer client.Close()
	for i, start := range s.Starts {
		if i > 0 {
			client.SetOffsets(map[string]map[int32]kgo.EpochOffset{s.Topic: {s.Partition: {Epoch: -1, Offset: start}}})
		}
		got.await(s.Until)
		if _, err := franzPoll(ctx, client, got); err != nil {
			return err
		}
	}
	return nil
}

func (franz) consume(ctx context.Context, s step, got *progress) error {
	client, err := franzConsumer(s, kgo.ConsumerGroup(s.Group), kgo.ConsumeTopics(s.Topic), kgo.DisableAutoCommit())
	if err != nil {
		return err
	}
	defer client.Close()
	polled, err := franzPoll(ctx, client, got)
	if err != nil {
		return err
	}
	return client.CommitRecords(ctx, polled...)
}
