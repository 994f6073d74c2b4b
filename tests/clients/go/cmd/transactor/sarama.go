package main

import (
	"time"

	"github.com/IBM/sarama"
)

type saramaProducer struct{ sarama.SyncProducer }

func openSarama(id string, timeout time.Duration) (producer, error) {
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Transaction.ID = id
	config.Producer.Transaction.Timeout = timeout
	inner, err := sarama.NewSyncProducer(brokers, config)
	return saramaProducer{inner}, err
}

func (p saramaProducer) begin() error { return p.BeginTxn() }

func (p saramaProducer) send(topic string, partition int32, value string) error {
	_, _, err := p.SendMessage(&sarama.ProducerMessage{Topic: topic, Partition: partition, Value: sarama.StringEncoder(value)})
	return err
}

func (p saramaProducer) offsets(group, topic string, offset int64) error {
	return p.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: offset, LeaderEpoch: -1}}}, group)
}

func (p saramaProducer) end(commit bool) error {
	if commit {
		return p.CommitTxn()
	}
	return p.AbortTxn()
}

func readSarama(topic string, partition int32) (values []string, err error) {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumer(brokers, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	reader, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	for message := range reader.Messages() {
		if string(message.Value) == "end" {
			break
		}
		values = append(values, string(message.Value))
	}
	return values, nil
}
