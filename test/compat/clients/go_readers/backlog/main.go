// Writes a backlog with franz-go at its defaults, and checks that it reads each record once and in order.
// Arguments: BOOTSTRAP TOPIC MEGABYTES. Prints the record count and the size of the largest request.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const recordBytes = 10_000

// Measures the requests, and holds back the first until the client's buffer is full, as an outage would.
type writes struct {
	ready   chan struct{}
	largest atomic.Int64
}

func (w *writes) OnBrokerWrite(_ kgo.BrokerMetadata, _ int16, bytes int, _, _ time.Duration, _ error) {
	<-w.ready
	w.largest.Store(max(w.largest.Load(), int64(bytes)))
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	seeds, topic := kgo.SeedBrokers(os.Args[1]), os.Args[2]
	count := must(strconv.Atoi(os.Args[3])) * 1_000_000 / recordBytes
	hook := &writes{ready: make(chan struct{})}
	producer := must(kgo.NewClient(seeds, kgo.WithHooks(hook)))
	buffered := int(producer.OptValue(kgo.MaxBufferedRecords).(int64))
	for i := range count {
		if i == min(buffered, count-1) {
			close(hook.ready)
		}
		value := make([]byte, recordBytes)
		rand.Read(value)
		record := &kgo.Record{Topic: topic, Key: binary.BigEndian.AppendUint32(nil, uint32(i)), Value: value}
		producer.Produce(ctx, record, func(record *kgo.Record, err error) { must(record, err) })
	}
	must(0, producer.Flush(ctx))

	consumer := must(kgo.NewClient(seeds, kgo.ConsumeTopics(topic)))
	next := map[int32]uint32{}
	for read := 0; read < count; {
		fetches := consumer.PollFetches(ctx)
		must(0, fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			number := binary.BigEndian.Uint32(record.Key)
			if number < next[record.Partition] {
				log.Fatalf("record %d is repeated or late in partition %d", number, record.Partition)
			}
			next[record.Partition] = number + 1
			read++
		})
	}
	fmt.Println(count, hook.largest.Load())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
