package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/segmentio/kafka-go"
)

// A Reader is stuck after so many fetches in a row that gave it nothing, although records are waiting.
const fruitlessFetchesMax = 100

type (
	kafkaGo      struct{}
	kafkaGoAdmin struct {
		*kafka.Client
		transport *kafka.Transport
	}
	kafkaGoProducer struct {
		transport *kafka.Transport
		codec     kafka.Compression
		acks      kafka.RequiredAcks
	}
)

func kafkaGoTransport(s step) *kafka.Transport {
	transport := &kafka.Transport{DialTimeout: timeout, MetadataTTL: timeout, MetadataTopics: s.Topics}
	if s.Topic != "" {
		transport.MetadataTopics = []string{s.Topic}
	}
	return transport
}

func (kafkaGo) admin(s step) (admin, error) {
	transport := kafkaGoTransport(s)
	if s.Op == "create" {
		// The transport waits until new topics appear in its metadata, but only asks again after this time.
		transport.MetadataTTL = 10 * time.Second
	}
	return kafkaGoAdmin{&kafka.Client{Addr: kafka.TCP(s.Brokers...), Transport: transport}, transport}, nil
}

func (a kafkaGoAdmin) close() { a.transport.CloseIdleConnections() }

func (a kafkaGoAdmin) create(ctx context.Context, s step) (map[string]error, error) {
	var settings []kafka.ConfigEntry
	for name, value := range s.Settings {
		settings = append(settings, kafka.ConfigEntry{ConfigName: name, ConfigValue: *value})
	}
	var request kafka.CreateTopicsRequest
	for _, topic := range s.Topics {
		request.Topics = append(request.Topics, kafka.TopicConfig{
			Topic: topic, NumPartitions: int(s.Partitions), ReplicationFactor: int(s.Replicas), ConfigEntries: settings})
	}
	response, err := a.CreateTopics(ctx, &request)
	if err != nil {
		return nil, err
	}
	return response.Errors, nil
}

func (a kafkaGoAdmin) grow(ctx context.Context, s step) (map[string]error, error) {
	var request kafka.CreatePartitionsRequest
	for _, topic := range s.Topics {
		request.Topics = append(request.Topics, kafka.TopicPartitionsConfig{Name: topic, Count: s.Partitions})
	}
	response, err := a.CreatePartitions(ctx, &request)
	if err != nil {
		return nil, err
	}
	return response.Errors, nil
}

func (a kafkaGoAdmin) configure(ctx context.Context, s step) error {
	resource := kafka.IncrementalAlterConfigsRequestResource{ResourceType: kafka.ResourceTypeTopic, ResourceName: s.Topic}
	for name, value := range s.Settings {
		change := kafka.IncrementalAlterConfigsRequestConfig{Name: name, ConfigOperation: kafka.ConfigOperationDelete}
		if value != nil {
			change.Value, change.ConfigOperation = *value, kafka.ConfigOperationSet
		}
		resource.Configs = append(resource.Configs, change)
	}
	response, err := a.IncrementalAlterConfigs(ctx, &kafka.IncrementalAlterConfigsRequest{
		Resources: []kafka.IncrementalAlterConfigsRequestResource{resource}})
	if err != nil {
		return err
	}
	return response.Resources[0].Error
}

func (a kafkaGoAdmin) describe(ctx context.Context, s step) (map[string]string, error) {
	response, err := a.DescribeConfigs(ctx, &kafka.DescribeConfigsRequest{Resources: []kafka.DescribeConfigRequestResource{
		{ResourceType: kafka.ResourceTypeTopic, ResourceName: s.Topic, ConfigNames: s.Names}}})
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, setting := range response.Resources[0].ConfigEntries {
		values[setting.ConfigName] = setting.ConfigValue
	}
	return values, response.Resources[0].Error
}

func (kafkaGoAdmin) deleteRecords(context.Context, step) error { return errors.ErrUnsupported }

func kafkaGoIsolation(s step) kafka.IsolationLevel {
	if s.ReadCommitted {
		return kafka.ReadCommitted
	}
	return kafka.ReadUncommitted
}

func (a kafkaGoAdmin) offset(ctx context.Context, s step) (int64, error) {
	response, err := a.ListOffsets(ctx, &kafka.ListOffsetsRequest{IsolationLevel: kafkaGoIsolation(s),
		Topics: map[string][]kafka.OffsetRequest{s.Topic: {{Partition: int(s.Partition), Timestamp: s.Timestamp}}}})
	if err != nil {
		return 0, err
	}
	// The answer is in one of three fields, and the others are -1 or empty.
	found := response.Topics[s.Topic][0]
	offset := max(found.FirstOffset, found.LastOffset)
	for offset = range found.Offsets {
	}
	return offset, found.Error
}

func (a kafkaGoAdmin) commit(ctx context.Context, s step) error {
	response, err := a.OffsetCommit(ctx, &kafka.OffsetCommitRequest{GroupID: s.Group, GenerationID: -1,
		Topics: map[string][]kafka.OffsetCommit{s.Topic: {{Partition: int(s.Partition), Offset: s.Offset}}}})
	if err != nil {
		return err
	}
	return response.Topics[s.Topic][0].Error
}

func (a kafkaGoAdmin) committed(ctx context.Context, s step) (map[int32]int64, error) {
	response, err := a.OffsetFetch(ctx, &kafka.OffsetFetchRequest{GroupID: s.Group})
	if err != nil {
		return nil, err
	}
	offsets, err := map[int32]int64{}, response.Error
	for _, partition := range response.Topics[s.Topic] {
		offsets[int32(partition.Partition)], err = partition.CommittedOffset, cmp.Or(err, partition.Error)
	}
	return offsets, err
}

func (kafkaGo) open(s step) (producer, error) {
	p := kafkaGoProducer{transport: kafkaGoTransport(s), acks: kafka.RequireAll}
	if s.Guarantee == "leader" {
		p.acks = kafka.RequireOne
	}
	err := p.codec.UnmarshalText([]byte(s.Codec))
	return p, err
}

func (kafkaGoProducer) begin() error                    { return errors.ErrUnsupported }
func (kafkaGoProducer) end(context.Context, bool) error { return errors.ErrUnsupported }
func (p kafkaGoProducer) close()                        { p.transport.CloseIdleConnections() }

func (p kafkaGoProducer) produce(ctx context.Context, s step) (offsets []int64, err error) {
	writer := kafka.Writer{
		Addr: kafka.TCP(s.Brokers...), Topic: s.Topic, Transport: p.transport, Compression: p.codec, RequiredAcks: p.acks,
		BatchSize: len(s.Records), BatchTimeout: timeout, WriteTimeout: timeout, ReadTimeout: timeout, MaxAttempts: 1,
		Balancer: kafka.BalancerFunc(func(kafka.Message, ...int) int { return int(s.Records[0].Partition) }),
		Completion: func(written []kafka.Message, _ error) {
			for _, message := range written {
				offsets = append(offsets, message.Offset)
			}
		},
	}
	defer writer.Close()
	var messages []kafka.Message
	for _, r := range s.Records {
		message := kafka.Message{Key: bytesOf(r.Key), Value: bytesOf(r.Value), Time: time.UnixMilli(r.Timestamp)}
		if r.Header != nil {
			message.Headers = []kafka.Header{{Key: headerName, Value: bytesOf(r.Header)}}
		}
		messages = append(messages, message)
	}
	err = writer.WriteMessages(ctx, messages...)
	if each, ok := errors.AsType[kafka.WriteErrors](err); ok {
		err = each[0]
	}
	return offsets, err
}

// MaxWait is also the deadline of the response, so it has to allow for a busy machine.
func kafkaGoReader(s step) *kafka.Reader {
	return kafka.NewReader(kafka.ReaderConfig{
		Brokers: s.Brokers, Topic: s.Topic, Partition: int(s.Partition), GroupID: s.Group, StartOffset: kafka.FirstOffset,
		IsolationLevel: kafkaGoIsolation(s), MinBytes: 1, MaxBytes: int(s.FetchBytes), MaxWait: 3 * time.Second, ReadLagInterval: -1,
		ReadBackoffMin: time.Millisecond, ReadBackoffMax: time.Millisecond, JoinGroupBackoff: backoff,
		SessionTimeout: timeout, MaxAttempts: 20,
	})
}

func kafkaGoPoll(ctx context.Context, reader *kafka.Reader, got *progress) (polled []kafka.Message, err error) {
	next := map[int]int64{}
	for fruitless := int64(0); !got.isDone(); {
		soon, cancel := context.WithTimeout(ctx, backoff)
		m, err := reader.FetchMessage(soon)
		cancel()
		if fruitless += reader.Stats().Fetches; errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			if fruitless > fruitlessFetchesMax {
				return nil, errors.New("stuck")
			}
			continue
		} else if err != nil {
			return nil, err
		} else if m.Offset < next[m.Partition] {
			return nil, errors.New("started over")
		}
		fruitless, next[m.Partition] = 0, m.Offset+1
		// The Reader delivers transaction markers as records. Their keys begin with the version 0.
		if len(m.Key) > 0 && m.Key[0] == 0 {
			continue
		}
		var header *string
		for _, h := range m.Headers {
			header = textOf(h.Value)
		}
		got.add(record{int32(m.Partition), m.Offset, m.Time.UnixMilli(), textOf(m.Key), textOf(m.Value), header})
		polled = append(polled, m)
	}
	return polled, nil
}

// The Reader ends with the process, which runs only this step. Closing it would wait for its last fetch.
func (kafkaGo) read(ctx context.Context, s step, got *progress) error {
	reader := kafkaGoReader(s)
	for _, start := range s.Starts {
		if err := reader.SetOffset(start); err != nil {
			return err
		}
		got.await(s.Until)
		if _, err := kafkaGoPoll(ctx, reader, got); err != nil {
			return err
		}
	}
	return nil
}

func (kafkaGo) consume(ctx context.Context, s step, got *progress) error {
	reader := kafkaGoReader(s)
	defer reader.Close()
	polled, err := kafkaGoPoll(ctx, reader, got)
	if err != nil {
		return err
	}
	return reader.CommitMessages(ctx, polled...)
}
