import { expect, test } from "bun:test";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ConfigResource } from "../configs/configs.ts";
import { MetadataFixture } from "../fixture.ts";
import { findRegistryProblem } from "./internal_topics.ts";
import { coordinatorTopic } from "./plan_topics.ts";

const unclean = "unclean.leader.election.enable";

function alter(fixture: MetadataFixture, topic: string, name: string, value: string | null) {
  const operations = [{ name, value, operation: value === null ? "delete" : "set" } as const];
  const changes = [{ resource: "topic", name: topic, replace: false, operations } as const];
  const outcome = fixture.run({ kind: "alter-configs", changes, validateOnly: false });
  assert(outcome.kind === "alter-configs", "the command is planned");
  return outcome.changes[0]?.code;
}

function topicOf({ image }: MetadataFixture, name: string) {
  const topic = image.topicByName(name);
  assert(topic !== undefined, "the topic exists");
  return topic;
}

test.each(["_schemas", "__pyralog_promotions", "__consumer_offsets", "__transaction_state"])(
  "internal topics: %s stays compacted, and gets no unclean elections",
  (name) => {
    const fixture = new MetadataFixture();
    fixture.create(name, -1);
    const topics = [coordinatorTopic(fixture.image, name)];
    fixture.run({ kind: "create-topics", topics, validateOnly: false });
    for (const policy of ["delete", "compact,delete", "", null])
      expect(alter(fixture, name, "cleanup.policy", policy)).toBe(ErrorCode.INVALID_CONFIG);
    expect(alter(fixture, name, unclean, "true")).toBe(ErrorCode.INVALID_CONFIG);
    expect(alter(fixture, name, "retention.ms", "1000")).toBe(ErrorCode.NONE);
    expect(topicOf(fixture, name)).toMatchObject({ compacts: true, allowsDeleteRecords: false });
  },
);

test.each([
  ["cleanup.policy", "delete"],
  ["pyralog.durability", "os"],
  [unclean, "true"],
  ["max.message.bytes", "100"],
  ["confluent.key.schema.validation", "true"],
  ["confluent.value.schema.validation", "true"],
])("internal topics: _schemas cannot have %s=%s", (config, value) => {
  const fixture = new MetadataFixture();
  fixture.create("_schemas", 1, { [config]: value });
  fixture.create("_schemas", 2);
  expect(fixture.image.topicByName("_schemas")).toBeUndefined();
  fixture.create("_schemas");
  expect(alter(fixture, "_schemas", config, value)).toBe(ErrorCode.INVALID_CONFIG);
  expect(findRegistryProblem(topicOf(fixture, "_schemas"))).toBeNull();
});

test("internal topics: none follows a default that allows unclean elections", () => {
  const fixture = new MetadataFixture();
  const operations = [{ name: unclean, value: "true", operation: "set" } as const];
  const changes = [{ resource: "broker", name: "", replace: false, operations } as const];
  fixture.run({ kind: "alter-configs", changes, validateOnly: false });
  const names = ["orders", "_schemas", "__consumer_offsets", "__delayed.orders"];
  const topics = [coordinatorTopic(fixture.image, "__consumer_offsets")];
  fixture.run({ kind: "create-topics", topics, validateOnly: false });
  for (const name of names) fixture.create(name);
  expect(alter(fixture, "_schemas", unclean, "true")).toBe(ErrorCode.INVALID_CONFIG);
  const allowed = () => names.filter((name) => topicOf(fixture, name).allowsUncleanElection);
  expect(allowed()).toEqual(["orders"]);
  alter(fixture, "orders", unclean, "true");
  expect(allowed()).toEqual(["orders", "__delayed.orders"]);
});

test("internal topics: the registry cannot write with fewer replicas than min.insync.replicas", () => {
  const fixture = new MetadataFixture();
  fixture.create("_schemas", 1, { "min.insync.replicas": "3" });
  const topic = topicOf(fixture, "_schemas");
  expect(findRegistryProblem(topic, 2)?.remedy).toEndWith("--unset min.insync.replicas");
  expect(findRegistryProblem(topic, 3)).toBeNull();
});

test("internal topics: stored configs that were never checked delete nothing, and can be corrected", () => {
  const fixture = new MetadataFixture();
  fixture.create("_schemas");
  const changes = [
    { name: "cleanup.policy", value: "delete" },
    { name: "max.message.bytes", value: "100" },
  ];
  const record = {
    kind: "configs",
    resource: ConfigResource.topic,
    name: "_schemas",
    changes,
  } as const;
  fixture.image.apply(record, fixture.image.index + 1, () => {});
  const topic = topicOf(fixture, "_schemas");
  expect([topic.deletes, topic.allowsDeleteRecords]).toEqual([false, false]);
  for (const remedy of ["cleanup.policy=compact", "max.message.bytes=4194304"]) {
    expect(findRegistryProblem(topic)?.remedy).toBe(
      `pyralog topic config _schemas --set ${remedy}`,
    );
    const [config = "", value = ""] = remedy.split("=");
    expect(alter(fixture, "_schemas", config, value)).toBe(ErrorCode.NONE);
  }
  expect(findRegistryProblem(topic)).toBeNull();
});
