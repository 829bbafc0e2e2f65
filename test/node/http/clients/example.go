// Uses a client from OpenAPI Generator. Usage: go run example.go URL
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

func must[T any](result T, _ *http.Response, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}

func main() {
	config := api.NewConfiguration()
	config.Servers[0].URL = os.Args[1]
	client, ctx := api.NewAPIClient(config), context.Background()

	topic := api.CreateTopicRequest{Name: "go"}
	topic.SetPartitions(1)
	must(client.TopicsAPI.CreateTopic(ctx).CreateTopicRequest(topic).Execute())

	request := api.ProduceRequest{Records: []api.ProducerRecord{
		{Key: "a", Value: "tea"},
		{Key: "b", Value: map[string]int{"amount": 2}},
	}}
	produced := must(client.RecordsAPI.Produce(ctx, "go").ProduceRequest(request).IdempotencyKey("order-1").Execute())
	var offset int64 = produced.Offsets[1].GetOffset()
	fmt.Println("produced", offset)

	fmt.Println("read", must(client.RecordsAPI.Consume(ctx, "go").Execute()).Records[0].Value)

	options := api.PollRequest{Topic: "go"}
	options.SetWaitMs(30000)
	poll := must(client.GroupsAPI.Poll(ctx, "go").PollRequest(options).Execute())
	fmt.Println("polled", len(poll.Records))
	ack := api.AcknowledgeRequest{Lease: poll.GetLease()}
	if _, err := client.GroupsAPI.Acknowledge(ctx, "go").AcknowledgeRequest(ack).Execute(); err != nil {
		panic(err)
	}
	fmt.Println("lag", must(client.GroupsAPI.GetGroupLag(ctx, "go").Execute()).GetLag())
}
