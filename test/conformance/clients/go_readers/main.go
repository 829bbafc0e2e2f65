// Reads partition N of a topic from offset N with three Go clients, and prints "CLIENT PARTITION OFFSET
// VALUE" for each record. Arguments: address, topic, partition count, last record's offset, fetch limit.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	address, topic := os.Args[1], os.Args[2]
	count, last, limit := must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4])), must(strconv.Atoi(os.Args[5]))
	ctx := context.Background()
	config := sarama.NewConfig()
	config.Consumer.Fetch.Default = int32(limit)
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	consumer := must(sarama.NewConsumer([]string{address}, config))

	for partition := range count {
		// Returns whether more records follow.
		print := func(client string, offset int64, value []byte) bool {
			fmt.Println(client, partition, offset, string(value))
			return offset < int64(last)
		}

		start := map[string]map[int32]kgo.Offset{topic: {int32(partition): kgo.NewOffset().At(int64(partition))}}
		franz := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumePartitions(start), kgo.FetchMaxPartitionBytes(int32(limit))))
		for more := true; more; {
			franz.PollFetches(ctx).EachRecord(func(r *kgo.Record) { more = print("franz-go", r.Offset, r.Value) })
		}
		franz.Close()

		messages := must(consumer.ConsumePartition(topic, int32(partition), int64(partition)))
		for m := range messages.Messages() {
			if !print("sarama", m.Offset, m.Value) {
				break
			}
		}
		messages.AsyncClose()

		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: []string{address}, Topic: topic, Partition: partition, MinBytes: 1, MaxBytes: limit, MaxWait: time.Second,
		})
		must(0, reader.SetOffset(int64(partition)))
		for more := true; more; {
			m := must(reader.ReadMessage(ctx))
			more = print("kafka-go", m.Offset, m.Value)
		}
		go reader.Close()
	}
}
