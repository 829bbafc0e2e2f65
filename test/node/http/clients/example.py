"""Uses a client from OpenAPI Generator. Usage: example.py URL"""

import sys

import openapi_client as api

client = api.ApiClient(api.Configuration(host=sys.argv[1]))
topics, records, groups = api.TopicsApi(client), api.RecordsApi(client), api.GroupsApi(client)

config = {"retention.ms": api.ConfigValue("3600000")}
topics.create_topic(api.CreateTopicRequest(name="python", partitions=1, config=config))
records.produce("python", api.ProduceRequest.from_dict({"key": "a", "value": "tea"}))
request = api.ProduceRequest(records=[api.ProducerRecord(key="b", value={"amount": 2})])
print("produced", records.produce("python", request, idempotency_key="order-2").offsets[0].offset)

print("read", records.consume("python").records[0].value)

poll = groups.poll("python", api.PollRequest(topic="python", wait_ms=30000))
print("polled", len(poll.records))
groups.acknowledge("python", api.AcknowledgeRequest(lease=poll.lease))
print("lag", groups.get_group_lag("python").lag)
