// Reads partition N of a topic from offset N with three Go clients, and prints "CLIENT PARTITION OFFSET
// VALUE" for each record until it is killed. Arguments: address, topic, partition count, fetch limit.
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
	count, limit := must(strconv.Atoi(os.Args[3])), must(strconv.Atoi(os.Args[4]))
	ctx := context.Background()
	config := sarama.NewConfig()
	config.Consumer.Fetch.Default = int32(limit)
	config.Consumer.MaxWaitTime = 100 * time.Millisecond
	consumer := must(sarama.NewConsumer([]string{address}, config))

	for partition := range count {
		print := func(client string, offset int64, value []byte) {
			fmt.Println(client, partition, offset, string(value))
		}

		go func() {
			start := map[string]map[int32]kgo.Offset{topic: {int32(partition): kgo.NewOffset().At(int64(partition))}}
			franz := must(kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumePartitions(start), kgo.FetchMaxPartitionBytes(int32(limit))))
			for {
				franz.PollFetches(ctx).EachRecord(func(r *kgo.Record) { print("franz-go", r.Offset, r.Value) })
			}
		}()

		go func() {
			for m := range must(consumer.ConsumePartition(topic, int32(partition), int64(partition))).Messages() {
				print("sarama", m.Offset, m.Value)
			}
		}()

		go func() {
			reader := kafka.NewReader(kafka.ReaderConfig{
				Brokers: []string{address}, Topic: topic, Partition: partition, MinBytes: 1, MaxBytes: limit, MaxWait: time.Second,
			})
			must(0, reader.SetOffset(int64(partition)))
			for {
				m := must(reader.ReadMessage(ctx))
				print("kafka-go", m.Offset, m.Value)
			}
		}()
	}
	select {}
}
