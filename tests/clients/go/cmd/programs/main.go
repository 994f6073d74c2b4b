// Programs runs the steps of tests/programs/drivers.py with kafka-go, franz-go and sarama.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	timeout   = 2 * time.Minute
	fetchWait = 300 * time.Millisecond
	backoff   = 50 * time.Millisecond
	earliest  = -2
	// The name of a record's only header.
	headerName = "trace"
)

type step struct {
	ID                     int
	Library, Op            string
	Brokers                []string
	Topic, Group, Producer string
	Topics, Names          []string
	Partition, Partitions  int32
	Replicas               int16
	Settings               map[string]*string
	Offset, Timestamp      int64
	Codec, Guarantee       string
	Records                []record
	Commit                 bool
	ReadCommitted          bool  `json:"read_committed"`
	FetchBytes             int32 `json:"fetch_bytes"`
	Starts                 []int64
	Until                  map[int32]int64
}

type record struct {
	Partition int32   `json:"partition"`
	Offset    int64   `json:"offset"`
	Timestamp int64   `json:"timestamp"`
	Key       *string `json:"key"`
	Value     *string `json:"value"`
	Header    *string `json:"header"`
}

type library interface {
	admin(step) (admin, error)
	open(step) (producer, error)
	read(context.Context, step, *progress) error
	consume(context.Context, step, *progress) error
}

type admin interface {
	create(context.Context, step) (map[string]error, error)
	grow(context.Context, step) (map[string]error, error)
	configure(context.Context, step) error
	describe(context.Context, step) (map[string]string, error)
	deleteRecords(context.Context, step) error
	offset(context.Context, step) (int64, error)
	commit(context.Context, step) error
	committed(context.Context, step) (map[int32]int64, error)
	close()
}

type producer interface {
	begin() error
	produce(context.Context, step) ([]int64, error)
	end(ctx context.Context, commit bool) error
	close()
}

// progress holds the records that a consumer has got, and the last offset of each partition that it still waits for.
type progress struct {
	records []record
	awaited map[int32]int64
}

func (p *progress) await(until map[int32]int64) { p.awaited = maps.Clone(until) }
func (p *progress) isDone() bool                { return len(p.awaited) == 0 }

func (p *progress) add(r record) {
	p.records = append(p.records, r)
	if r.Offset >= p.awaited[r.Partition] {
		delete(p.awaited, r.Partition)
	}
}

var (
	libraries = map[string]library{"kafka-go": kafkaGo{}, "franz-go": franz{}, "sarama": saramaLibrary{}}
	producers sync.Map
)

func main() {
	var output sync.Mutex
	for input := json.NewDecoder(os.Stdin); ; {
		var s step
		if err := input.Decode(&s); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			value, err := run(ctx, s)
			output.Lock()
			defer output.Unlock()
			if err := json.NewEncoder(os.Stdout).Encode(map[string]any{"id": s.ID, "value": value, "error": code(err)}); err != nil {
				log.Fatal(err)
			}
		}()
	}
}

func run(ctx context.Context, s step) (any, error) {
	client, name := libraries[s.Library], s.Brokers[0]+s.Producer
	stored, _ := producers.Load(name)
	var got progress
	switch p, _ := stored.(producer); s.Op {
	case "open":
		p, err := client.open(s)
		if err == nil {
			producers.Store(name, p)
		}
		return nil, err
	case "begin":
		return nil, p.begin()
	case "produce":
		offsets, err := p.produce(ctx, s)
		if err != nil {
			return nil, err
		}
		return offsets, nil
	case "end":
		return nil, p.end(ctx, s.Commit)
	case "close":
		producers.Delete(name)
		p.close()
		return nil, nil
	case "read":
		err := client.read(ctx, s, &got)
		return got.records, err
	case "consume":
		got.await(s.Until)
		err := client.consume(ctx, s, &got)
		return got.records, err
	}
	a, err := client.admin(s)
	if err != nil {
		return nil, err
	}
	defer a.close()
	switch s.Op {
	case "create":
		return codes(a.create(ctx, s))
	case "grow":
		return codes(a.grow(ctx, s))
	case "configure":
		return nil, a.configure(ctx, s)
	case "describe":
		return a.describe(ctx, s)
	case "delete_records":
		return nil, a.deleteRecords(ctx, s)
	case "offset":
		return a.offset(ctx, s)
	case "commit":
		return nil, a.commit(ctx, s)
	case "committed":
		return a.committed(ctx, s)
	}
	return nil, fmt.Errorf("unknown step %s", s.Op)
}

// code returns Kafka's error code, or the text of an error that has none.
func code(err error) any {
	if err == nil {
		return 0
	} else if known, ok := errors.AsType[*kerr.Error](err); ok {
		return known.Code
	} else if known, ok := errors.AsType[kafka.Error](err); ok {
		return int(known)
	} else if known, ok := errors.AsType[sarama.KError](err); ok {
		return int(known)
	}
	return err.Error()
}

func codes(byTopic map[string]error, err error) (any, error) {
	result := map[string]any{}
	for topic, err := range byTopic {
		result[topic] = code(err)
	}
	return result, err
}

func bytesOf(text *string) []byte {
	if text == nil {
		return nil
	}
	return []byte(*text)
}

func textOf(bytes []byte) *string {
	if bytes == nil {
		return nil
	}
	return new(string(bytes))
}
