// A Sarama or kafka-go client for test/cluster/chaos/workloads/client_versions.ts, which describes the
// arguments and the output. The library's name comes first.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

type sender func(partition int, value []byte) error

func main() {
	start := map[string]func([]string, string) sender{"sarama": startSarama, "kafka-go": startKafkaGo}
	send := start[os.Args[1]](strings.Split(os.Args[2], ","), os.Args[3])
	for partition := range must(strconv.Atoi(os.Args[4])) {
		go func() {
			for range time.Tick(250 * time.Millisecond) {
				value := fmt.Append(nil, time.Now().UnixMilli())
				report("wrote", partition, value, send(partition, value))
			}
		}()
	}
	select {}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func report(verb string, partition int, value []byte, err error) {
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(verb, partition, string(value), time.Now().UnixMilli())
}

type handler struct{}

func (handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		report("read", int(message.Partition), message.Value, nil)
		session.MarkMessage(message, "")
	}
	return nil
}

func startSarama(brokers []string, topic string) sender {
	config := sarama.NewConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group := must(sarama.NewConsumerGroup(brokers, topic, config))
	go func() {
		// Consume returns at each rebalance.
		for range time.Tick(250 * time.Millisecond) {
			fmt.Println("session ended:", group.Consume(context.Background(), []string{topic}, handler{}))
		}
	}()
	producer := must(sarama.NewSyncProducer(brokers, config))
	return func(partition int, value []byte) error {
		message := sarama.ProducerMessage{Topic: topic, Partition: int32(partition), Value: sarama.ByteEncoder(value)}
		_, _, err := producer.SendMessage(&message)
		return err
	}
}

func startKafkaGo(brokers []string, topic string) sender {
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, GroupID: topic, Topic: topic})
	go func() {
		for {
			// ReadMessage would drop a record whose commit fails.
			message, err := reader.FetchMessage(context.Background())
			report("read", message.Partition, message.Value, err)
			if err != nil {
				continue
			}
			if err := reader.CommitMessages(context.Background(), message); err != nil {
				fmt.Println(err)
			}
		}
	}()
	writer := kafka.Writer{
		Addr:         kafka.TCP(brokers...),
		Topic:        topic,
		RequiredAcks: kafka.RequireAll,
		Balancer:     kafka.BalancerFunc(func(message kafka.Message, _ ...int) int { return message.Partition }),
	}
	return func(partition int, value []byte) error {
		return writer.WriteMessages(context.Background(), kafka.Message{Partition: partition, Value: value})
	}
}
