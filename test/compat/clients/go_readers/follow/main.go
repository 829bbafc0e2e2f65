// A franz-go consumer for test/cluster/chaos/workloads/consumers.ts, which describes the arguments and the output. It
// supports only the classic group protocol.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumerGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[4:]...),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(topic string, partition int32, err error) { fmt.Printf("%s/%d %T %v\n", topic, partition, err, err) })
		fetches.EachRecord(func(r *kgo.Record) { fmt.Printf("record %s/%d %d\n", r.Topic, r.Partition, r.Offset) })
	}
}
