"""Uses a client from OpenAPI Generator. Usage: example.py URL"""

import sys
from datetime import UTC, datetime, timedelta

import openapi_client as api

client = api.ApiClient(api.Configuration(host=sys.argv[1]))
topics, records, groups = api.TopicsApi(client), api.RecordsApi(client), api.GroupsApi(client)

config = {"retention.ms": 3_600_000}
topics.create_topic(api.CreateTopicRequest(name="python", partitions=1, config=config))
records.produce("python", api.ProduceRequest.from_dict({"key": "a", "value": "tea"}))
request = api.ProduceRequest(records=[api.ProducerRecord(key="b", value={"amount": 2})])
print("produced", records.produce("python", request, idempotency_key="order-2").offsets[0].offset)

print("read", records.consume("python").records[0].value)

poll = groups.poll("python", api.PollRequest(topic="python", wait_ms=30000))
print("polled", len(poll.records))
groups.acknowledge("python", api.AcknowledgeRequest(lease=poll.lease))
print("lag", groups.get_group_lag("python").lag)

# A queue. from_dict sends null for every field that is left out.
queue = groups.declare_queue("jobs", api.DeclareQueueRequest.from_dict({"attempts": 4}))
print("declared", queue.attempts, queue.dead_letter_topic)
records.produce("jobs", api.ProduceRequest(value={"to": "ada"}, timestamp=datetime.now(UTC)))
[job] = groups.receive_records("jobs", api.ReceiveRequest(topic="jobs", wait_ms=30000)).records
groups.accept_records("jobs", api.AcceptRequest(receipts=[job.receipt]))
print("accepted", job.value["to"])

# A delayed job.
due = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
records.produce("jobs", api.ProduceRequest(value="remind"), id="a/1", deliver_at=due)
print("waits", records.get_delayed("jobs", "a/1").deliver_at == due)
print("canceled", records.cancel_delayed("jobs", "a/1").canceled)

# A conditional write.
topics.create_topic(api.CreateTopicRequest(name="accounts", order_by="key"))
version = records.consume("accounts", key="ada").version
withdrawal = api.ProduceRequest(key="ada", value=-10)
records.produce("accounts", withdrawal, if_version=version)
try:
    records.produce("accounts", withdrawal, if_version=version)
except api.ApiException as error:
    print("second withdrawal", error.status)
