package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

type (
	saramaLibrary  struct{}
	saramaAdmin    struct{ sarama.ClusterAdmin }
	saramaProducer struct{ sarama.SyncProducer }
)

func saramaConfig(s step) *sarama.Config {
	c := sarama.NewConfig()
	c.Version = sarama.MaxVersion
	c.Net.ReadTimeout, c.Admin.Timeout, c.Producer.Timeout = timeout, timeout, timeout
	c.Metadata.Full, c.Metadata.AllowAutoTopicCreation = false, false
	c.Consumer.MaxWaitTime = fetchWait
	c.Consumer.Return.Errors = true
	c.Consumer.Group.Session.Timeout = timeout
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	c.Consumer.Offsets.AutoCommit.Enable = false
	if s.FetchBytes > 0 {
		c.Consumer.Fetch.Default = s.FetchBytes
	}
	if s.ReadCommitted {
		c.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	return c
}

func (saramaLibrary) admin(s step) (admin, error) {
	inner, err := sarama.NewClusterAdmin(s.Brokers, saramaConfig(s))
	return saramaAdmin{inner}, err
}

func (a saramaAdmin) close() { a.Close() }

// ClusterAdmin sends a request for each topic, so `create` and `grow` use the Broker's methods.
func (a saramaAdmin) create(_ context.Context, s step) (map[string]error, error) {
	controller, err := a.Controller()
	if err != nil {
		return nil, err
	}
	details := map[string]*sarama.TopicDetail{}
	for _, topic := range s.Topics {
		details[topic] = &sarama.TopicDetail{NumPartitions: s.Partitions, ReplicationFactor: s.Replicas, ConfigEntries: s.Settings}
	}
	response, err := controller.CreateTopics(sarama.NewCreateTopicsRequest(sarama.MaxVersion, details, timeout, false))
	if err != nil {
		return nil, err
	}
	errs := map[string]error{}
	for topic, result := range response.TopicErrors {
		errs[topic] = result.Err
	}
	return errs, nil
}

func (a saramaAdmin) grow(_ context.Context, s step) (map[string]error, error) {
	controller, err := a.Controller()
	if err != nil {
		return nil, err
	}
	request := sarama.CreatePartitionsRequest{Version: 1, Timeout: timeout, TopicPartitions: map[string]*sarama.TopicPartition{}}
	for _, topic := range s.Topics {
		request.TopicPartitions[topic] = &sarama.TopicPartition{Count: s.Partitions}
	}
	response, err := controller.CreatePartitions(&request)
	if err != nil {
		return nil, err
	}
	errs := map[string]error{}
	for topic, result := range response.TopicPartitionErrors {
		errs[topic] = result.Err
	}
	return errs, nil
}

func (a saramaAdmin) configure(_ context.Context, s step) error {
	changes := map[string]sarama.IncrementalAlterConfigsEntry{}
	for name, value := range s.Settings {
		change := sarama.IncrementalAlterConfigsEntry{Operation: sarama.IncrementalAlterConfigsOperationSet, Value: value}
		if value == nil {
			change.Operation = sarama.IncrementalAlterConfigsOperationDelete
		}
		changes[name] = change
	}
	return a.IncrementalAlterConfig(sarama.TopicResource, s.Topic, changes, false)
}

func (a saramaAdmin) describe(_ context.Context, s step) (map[string]string, error) {
	settings, err := a.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: s.Topic, ConfigNames: s.Names})
	values := map[string]string{}
	for _, setting := range settings {
		values[setting.Name] = setting.Value
	}
	return values, err
}

func (a saramaAdmin) deleteRecords(_ context.Context, s step) error {
	return a.DeleteRecords(s.Topic, map[int32]int64{s.Partition: s.Offset})
}

func (a saramaAdmin) offset(_ context.Context, s step) (int64, error) {
	options := sarama.ListOffsetsOptions{IsolationLevel: saramaConfig(s).Consumer.IsolationLevel}
	results, err := a.ListOffsets(map[string]map[int32]int64{s.Topic: {s.Partition: s.Timestamp}}, &options)
	if err != nil {
		return 0, err
	}
	found := results[s.Topic][s.Partition]
	return found.Offset, found.Err
}

func (a saramaAdmin) commit(_ context.Context, s step) error {
	offsets := map[string]map[int32]sarama.OffsetAndMetadata{s.Topic: {s.Partition: {Offset: s.Offset, LeaderEpoch: -1}}}
	response, err := a.AlterConsumerGroupOffsets(s.Group, offsets, nil)
	if err != nil {
		return err
	}
	return response.Errors[s.Topic][s.Partition]
}

func (a saramaAdmin) committed(_ context.Context, s step) (map[int32]int64, error) {
	response, err := a.ListConsumerGroupOffsets(s.Group, nil)
	if err != nil {
		return nil, err
	}
	offsets := map[int32]int64{}
	for partition := range s.Partitions {
		if block := response.GetBlock(s.Topic, partition); block != nil {
			offsets[partition] = block.Offset
		}
	}
	return offsets, nil
}

func (saramaLibrary) open(s step) (producer, error) {
	c := saramaConfig(s)
	c.Net.MaxOpenRequests = 1
	c.Producer.Return.Successes = true
	c.Producer.Partitioner = sarama.NewManualPartitioner
	c.Producer.Flush.Frequency = 10 * time.Millisecond
	c.Producer.RequiredAcks = sarama.WaitForAll
	switch s.Guarantee {
	case "leader":
		c.Producer.RequiredAcks = sarama.WaitForLocal
	case "transactional":
		c.Producer.Transaction.ID, c.Producer.Transaction.Timeout = s.Producer, 5*timeout
		c.Producer.Transaction.Retry.Max, c.Producer.Transaction.Retry.Backoff = int(timeout/backoff), backoff
		fallthrough
	case "idempotent":
		c.Producer.Idempotent = true
	}
	if err := c.Producer.Compression.UnmarshalText([]byte(s.Codec)); err != nil {
		return nil, err
	}
	inner, err := sarama.NewSyncProducer(s.Brokers, c)
	return saramaProducer{inner}, err
}

func (p saramaProducer) begin() error { return p.BeginTxn() }
func (p saramaProducer) close()       { p.Close() }

func (p saramaProducer) end(_ context.Context, commit bool) error {
	if commit {
		return p.CommitTxn()
	}
	return p.AbortTxn()
}

func (p saramaProducer) produce(_ context.Context, s step) (offsets []int64, err error) {
	var messages []*sarama.ProducerMessage
	for _, r := range s.Records {
		message := &sarama.ProducerMessage{Topic: s.Topic, Partition: r.Partition, Timestamp: time.UnixMilli(r.Timestamp),
			Key: sarama.ByteEncoder(bytesOf(r.Key)), Value: sarama.ByteEncoder(bytesOf(r.Value))}
		if r.Header != nil {
			message.Headers = []sarama.RecordHeader{{Key: []byte(headerName), Value: bytesOf(r.Header)}}
		}
		messages = append(messages, message)
	}
	err = p.SendMessages(messages)
	if each, ok := errors.AsType[sarama.ProducerErrors](err); ok {
		err = each[0].Err
	}
	for _, message := range messages {
		offsets = append(offsets, message.Offset)
	}
	return offsets, err
}

func saramaRecord(m *sarama.ConsumerMessage) record {
	var header *string
	for _, h := range m.Headers {
		header = textOf(h.Value)
	}
	return record{m.Partition, m.Offset, m.Timestamp.UnixMilli(), textOf(m.Key), textOf(m.Value), header}
}

// A PartitionConsumer cannot seek, so each start gets a new one.
func (saramaLibrary) read(ctx context.Context, s step, got *progress) error {
	consumer, err := sarama.NewConsumer(s.Brokers, saramaConfig(s))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for _, start := range s.Starts {
		reader, err := consumer.ConsumePartition(s.Topic, s.Partition, start)
		if errors.Is(err, sarama.ErrOffsetOutOfRange) {
			reader, err = consumer.ConsumePartition(s.Topic, s.Partition, earliest)
		}
		if err != nil {
			return err
		}
		for got.await(s.Until); !got.isDone() && err == nil; {
			select {
			case message := <-reader.Messages():
				got.add(saramaRecord(message))
			case err = <-reader.Errors():
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		if err := errors.Join(err, reader.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (saramaLibrary) consume(ctx context.Context, s step, got *progress) error {
	group, err := sarama.NewConsumerGroup(s.Brokers, s.Group, saramaConfig(s))
	if err != nil {
		return err
	}
	session, leave := context.WithCancel(ctx)
	defer leave()
	err = group.Consume(session, []string{s.Topic}, &saramaClaims{got: got, leave: leave})
	return errors.Join(err, ctx.Err(), group.Close())
}

type saramaClaims struct {
	sync.Mutex
	got   *progress
	leave func()
}

func (*saramaClaims) Setup(sarama.ConsumerGroupSession) error { return nil }

func (*saramaClaims) Cleanup(session sarama.ConsumerGroupSession) error {
	session.Commit()
	return nil
}

func (c *saramaClaims) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		// Marking only moves forward, but the group's offset may have been beyond the end.
		session.ResetOffset(message.Topic, message.Partition, message.Offset, "")
		session.MarkMessage(message, "")
		c.Lock()
		if c.got.add(saramaRecord(message)); c.got.isDone() {
			c.leave()
		}
		c.Unlock()
	}
	return nil
}
