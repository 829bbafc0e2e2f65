// Reads partition 0 of some topics with franz-go; see unused_offsets.test.ts.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

func read(group string, options ...kgo.Opt) {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(os.Args[1]), kgo.ConsumeTopics(os.Args[2:]...),
		kgo.ConsumerGroup(group), kgo.DisableAutoCommit(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	for err == nil {
		client.PollFetches(context.Background()).EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				fmt.Println("record", group, r.Topic, r.Offset)
			}
		})
		for topic, partitions := range client.UncommittedOffsets() {
			fmt.Println("position", group, topic, partitions[0].Offset)
		}
		err = client.CommitUncommittedOffsets(context.Background())
	}
	log.Fatal(err)
}

func main() {
	go read("franz-go")
	read("franz-go-markers", kgo.KeepControlRecords())
}
