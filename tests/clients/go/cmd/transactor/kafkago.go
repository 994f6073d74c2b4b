package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
)

// kafka-go has no transactional writer, only the requests of its Client.
type kafkaGoProducer struct {
	client *kafka.Client
	id     string
	*kafka.ProducerSession
	sequences map[int32]uint32
}

func kafkaGoRetriable(err error) bool {
	var code kafka.Error
	// Other errors come from pooled connections to a broker that was killed.
	return !errors.As(err, &code) || code.Temporary() || code == kafka.ConcurrentTransactions
}

func openKafkaGo(id string, timeout time.Duration) (producer, error) {
	p := &kafkaGoProducer{client: &kafka.Client{Addr: kafka.TCP(brokers...)}, id: id, sequences: map[int32]uint32{}}
	return p, retry(kafkaGoRetriable, func() error {
		response, err := p.client.InitProducerID(ctx, &kafka.InitProducerIDRequest{
			TransactionalID: id, TransactionTimeoutMs: int(timeout.Milliseconds()), ProducerID: -1, ProducerEpoch: -1})
		if err != nil {
			return err
		}
		p.ProducerSession = response.Producer
		return response.Error
	})
}

func (p *kafkaGoProducer) begin() error { return nil }

func (p *kafkaGoProducer) send(topic string, partition int32, value string) error {
	batch, err := p.encode(value, p.sequences[partition])
	if err != nil {
		return err
	}
	p.sequences[partition]++
	return retry(kafkaGoRetriable, func() error {
		added, err := p.client.AddPartitionsToTxn(ctx, &kafka.AddPartitionsToTxnRequest{
			TransactionalID: p.id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch,
			Topics: map[string][]kafka.AddPartitionToTxn{topic: {{Partition: int(partition)}}}})
		if err != nil {
			return err
		}
		if err := added.Topics[topic][0].Error; err != nil {
			return err
		}
		produced, err := p.client.RawProduce(ctx, &kafka.RawProduceRequest{
			Topic: topic, Partition: int(partition), RequiredAcks: kafka.RequireAll, TransactionalID: p.id,
			RawRecords: protocol.RawRecordSet{Reader: bytes.NewReader(batch)}})
		if err != nil {
			return err
		}
		return produced.Error
	})
}

// encode returns a record set with its size. kafka-go writes no producer id, so that is patched in.
func (p *kafkaGoProducer) encode(value string, sequence uint32) ([]byte, error) {
	var encoded bytes.Buffer
	records := protocol.NewRecordReader(protocol.Record{Value: protocol.NewBytes([]byte(value))})
	set := protocol.RecordSet{Version: 2, Attributes: protocol.Transactional, Records: records}
	if _, err := set.WriteTo(&encoded); err != nil {
		return nil, err
	}
	batch := encoded.Bytes()[4:]
	binary.BigEndian.PutUint64(batch[43:], uint64(p.ProducerID))
	binary.BigEndian.PutUint16(batch[51:], uint16(p.ProducerEpoch))
	binary.BigEndian.PutUint32(batch[53:], sequence)
	binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
	return encoded.Bytes(), nil
}

func (p *kafkaGoProducer) offsets(group, topic string, offset int64) error {
	return retry(kafkaGoRetriable, func() error {
		added, err := p.client.AddOffsetsToTxn(ctx, &kafka.AddOffsetsToTxnRequest{
			TransactionalID: p.id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, GroupID: group})
		if err != nil {
			return err
		}
		if added.Error != nil {
			return added.Error
		}
		committed, err := p.client.TxnOffsetCommit(ctx, &kafka.TxnOffsetCommitRequest{
			TransactionalID: p.id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, GroupID: group, GenerationID: -1,
			Topics: map[string][]kafka.TxnOffsetCommit{topic: {{Offset: offset}}}})
		if err != nil {
			return err
		}
		return committed.Topics[topic][0].Error
	})
}

func (p *kafkaGoProducer) end(commit bool) error {
	return retry(kafkaGoRetriable, func() error {
		response, err := p.client.EndTxn(ctx, &kafka.EndTxnRequest{
			TransactionalID: p.id, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Committed: commit})
		if err != nil {
			return err
		}
		return response.Error
	})
}
