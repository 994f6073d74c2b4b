// Transactor runs the commands of tests/transactions/driver.py with a Go client library.
//
//	transactor franz-go|sarama|kafka-go HOST:PORT,...
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

type producer interface {
	begin() error
	send(topic string, partition int32, value string) error
	offsets(group, topic string, offset int64) error
	end(commit bool) error
}

type library struct {
	open func(id string, timeout time.Duration) (producer, error)
	read func(topic string, partition int32) ([]string, error)
}

// kafka-go's reader does not skip aborted records, whatever the broker.
var libraries = map[string]library{
	"franz-go": {openFranz, readFranz},
	"sarama":   {openSarama, readSarama},
	"kafka-go": {openKafkaGo, readFranz},
}

var (
	ctx       = context.Background()
	brokers   []string
	producers = map[string]producer{}
)

func main() {
	brokers = strings.Split(os.Args[2], ",")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if values, err := run(libraries[os.Args[1]], strings.Fields(lines.Text())); err != nil {
			fmt.Printf("error %q\n", err)
		} else {
			fmt.Println("ok", strings.Join(values, " "))
		}
	}
}

func run(client library, words []string) (values []string, err error) {
	switch p := producers[words[1]]; words[0] {
	case "init":
		producers[words[1]], err = client.open(words[2], time.Duration(number(words[3]))*time.Millisecond)
	case "begin":
		err = p.begin()
	case "send":
		err = p.send(words[2], int32(number(words[3])), words[4])
	case "offsets":
		err = p.offsets(words[2], words[3], number(words[4]))
	case "commit", "abort":
		err = p.end(words[0] == "commit")
	case "read":
		values, err = client.read(words[1], int32(number(words[2])))
	default:
		panic("unknown command " + words[0])
	}
	return values, err
}

func number(text string) int64 {
	value, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		panic(err)
	}
	return value
}

// retry repeats a request that the library leaves to the application.
func retry(retriable func(error) bool, request func() error) error {
	for {
		if err := request(); err == nil || !retriable(err) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}
