import { describe, expect, spyOn, test } from "bun:test";
import { stringBytesMax } from "../../../limits/limits.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import { brokerConfigByName, brokerConfigs } from "./broker_configs.ts";
import { documentationOf, formatValue, validateValue } from "./config_spec.ts";
import { ConfigResource, Configs, ConfigSource, validateStaticBrokerConfig } from "./configs.ts";
import { topicConfigByName, topicConfigs } from "./topic_configs.ts";
import { fixtureSettings, MetadataFixture } from "../fixture.ts";
import { configsWeightOf } from "../metadata_weights.ts";

function configsWith(kafka: Record<string, string> = {}, over: Partial<Settings> = {}): Configs {
  return new Configs({ ...fixtureSettings, kafka: new Map(Object.entries(kafka)), ...over });
}

function topicSpec(name: string) {
  const spec = topicConfigByName.get(name);
  if (spec === undefined) throw new Error(name);
  return spec;
}

function textOf(
  configs: Configs,
  name: string,
  overrides: Record<string, string> = {},
): string | null {
  return configs.topicValue(new Map(Object.entries(overrides)), topicSpec(name));
}

const none = new Map<string, string>();

describe("configs: value validation", () => {
  const valid: readonly (readonly [string, string])[] = [
    ["cleanup.policy", ""],
    ["cleanup.policy", "compact, delete"],
    ["cleanup.policy", " delete "],
    ["compression.gzip.level", "-1"],
    ["flush.ms", "9223372036854775807"],
    ["leader.replication.throttled.replicas", "*"],
    ["leader.replication.throttled.replicas", "*,"],
    ["leader.replication.throttled.replicas", "0:1,1:2"],
    ["leader.replication.throttled.replicas", "0:1,"],
    ["max.message.bytes", "0"],
    ["min.cleanable.dirty.ratio", "0.5e0"],
    ["preallocate", " TRUE "],
    ["retention.bytes", "-5"],
    ["retention.ms", " +5 "],
    ["retention.ms", "-1"],
    ["retention.ms", "0009223372036854775807"],
  ];
  for (const [name, text] of valid) {
    test(`accepts ${name}=${text}`, () => {
      expect(validateValue(topicSpec(name), text)).toBeNull();
    });
  }

  const invalid: readonly (readonly [string, string, string])[] = [
    ["cleanup.policy", "COMPACT", "must be one of"],
    ["cleanup.policy", "delete,", "is empty"],
    ["compression.gzip.level", "0", "-1 or between 1 and 9"],
    ["compression.type", "none", "must be one of"],
    ["leader.replication.throttled.replicas", "x", "list of partition:broker"],
    ["leader.replication.throttled.replicas", "*,0:1", "list of partition:broker"],
    ["max.message.bytes", "", "of type int"],
    ["max.message.bytes", "2147483648", "of type int"],
    ["message.timestamp.type", "logappendtime", "must be one of"],
    ["min.cleanable.dirty.ratio", "1.5", "at most 1"],
    ["min.cleanable.dirty.ratio", "half", "of type double"],
    ["preallocate", "yes", "true or false"],
    ["pyralog.durability", "sometimes", "must be one of"],
    ["retention.ms", "-2", "at least -1"],
    ["retention.ms", "0x10", "of type long"],
    ["retention.ms", "1.5", "of type long"],
    ["retention.ms", "9223372036854775808", "of type long"],
    ["segment.bytes", "1000", "at least 1048576"],
    ["compression.type", "g".repeat(stringBytesMax + 1), "longer than"],
  ];
  for (const [name, text, message] of invalid) {
    test(`rejects ${name}=${text.slice(0, 20)}`, () => {
      expect(validateValue(topicSpec(name), text)).toContain(message);
    });
  }

  test("every default is valid", () => {
    for (const spec of [...topicConfigs, ...brokerConfigs]) {
      if (spec.default !== null && spec.name !== "broker.id")
        expect([spec.name, validateValue(spec, spec.default)]).toEqual([spec.name, null]);
    }
  });

  test("every config documents its effect or the reason that it has none", () => {
    expect(brokerConfigs.filter((spec) => documentationOf(spec) === "")).toEqual([]);
  });

  test.each([
    ["retention.ms", " +005 ", "5"],
    ["retention.ms", "-01", "-1"],
    ["preallocate", " TRUE", "true"],
    ["min.cleanable.dirty.ratio", "1", "1.0"],
    ["min.cleanable.dirty.ratio", ".0001", "1.0E-4"],
    ["cleanup.policy", "compact, delete", "compact,delete"],
  ])("formats %s=%s as %s", (name, text, expected) => {
    expect(formatValue(topicSpec(name), text)).toBe(expected);
  });

  test("names are sorted and unique", () => {
    for (const specs of [topicConfigs, brokerConfigs]) {
      const names = specs.map((spec) => spec.name);
      expect(names).toEqual([...new Set(names)].sort());
    }
  });

  test("every synonym is a broker config", () => {
    for (const { synonyms } of topicConfigs)
      for (const { name } of synonyms) expect(brokerConfigByName.has(name)).toBe(true);
  });

  test("the [kafka] section accepts only known configs with valid values", () => {
    expect(validateStaticBrokerConfig("num.partitions", "4")).toBeNull();
    expect(validateStaticBrokerConfig("num.partitions", "0")).toContain("at least 1");
    expect(validateStaticBrokerConfig("num.partitons", "4")).toContain("Unknown broker config");
  });
});

describe("configs: effective values", () => {
  test("precedence is topic, per-broker, cluster-wide, static, default", () => {
    const configs = configsWith({ "log.retention.bytes": "5" });
    const { broker } = ConfigResource;
    expect(textOf(configsWith(), "retention.bytes")).toBe("-1");
    expect(textOf(configs, "retention.bytes")).toBe("5");
    configs.change(broker, "", [{ name: "log.retention.bytes", value: "4" }]);
    configs.change(broker, "1", [{ name: "log.retention.bytes", value: "3" }]);
    configs.change(broker, "2", [{ name: "log.retention.bytes", value: "9" }]);
    const values = configs.topicValues(
      new Map([["retention.bytes", "2"]]),
      topicSpec("retention.bytes"),
    );
    expect(values).toEqual([
      { name: "retention.bytes", text: "2", source: ConfigSource.topic },
      { name: "log.retention.bytes", text: "3", source: ConfigSource.dynamicBroker },
      { name: "log.retention.bytes", text: "4", source: ConfigSource.dynamicDefaultBroker },
      { name: "log.retention.bytes", text: "5", source: ConfigSource.staticBroker },
      { name: "log.retention.bytes", text: "-1", source: ConfigSource.default },
    ]);
    configs.change(broker, "1", [{ name: "log.retention.bytes", value: null }]);
    expect(configs.topicDefaults.retentionBytes).toBe(4);
  });

  test("hours and minutes convert to milliseconds, and a negative value means no limit", () => {
    expect(textOf(configsWith(), "retention.ms")).toBe("604800000");
    expect(textOf(configsWith({ "log.retention.hours": "2" }), "retention.ms")).toBe("7200000");
    expect(
      textOf(
        configsWith({ "log.retention.hours": "2", "log.retention.minutes": "3" }),
        "retention.ms",
      ),
    ).toBe("180000");
    expect(
      textOf(configsWith({ "log.retention.hours": "2", "log.retention.ms": "7" }), "retention.ms"),
    ).toBe("7");
    expect(textOf(configsWith({ "log.retention.hours": "-1" }), "retention.ms")).toBe("-1");
  });

  test("values beyond 2^53 stay exact as strings and are clamped as numbers", () => {
    const configs = configsWith();
    expect(textOf(configs, "message.timestamp.before.max.ms")).toBe("9223372036854775807");
    expect(configs.topicDefaults.timestampBeforeMaxMs).toBe(Number.MAX_SAFE_INTEGER);
  });

  test("topics without overrides share one parsed object", () => {
    const configs = configsWith();
    expect(configs.topicConfigs(none)).toBe(configs.topicDefaults);
    const own = configs.topicConfigs(
      new Map([
        ["cleanup.policy", "compact"],
        ["max.message.bytes", "100"],
      ]),
    );
    expect(own).toEqual({
      ...configs.topicDefaults,
      compacts: true,
      deletes: false,
      maxMessageBytes: 100,
    });
  });

  test("durability, write quorum and replication factor come from [replication]", () => {
    const configs = configsWith({}, { durability: "os", writeQuorum: 2, replicationFactor: 3 });
    expect(configs.topicDefaults).toMatchObject({ durability: "os", minInsyncReplicas: 2 });
    expect(configs.brokerNumber("default.replication.factor")).toBe(3);
    expect(configs.brokerValues("min.insync.replicas")[0]).toEqual({
      name: "min.insync.replicas",
      text: "2",
      source: ConfigSource.staticBroker,
    });
    expect(
      configsWith({ "min.insync.replicas": "1" }, { writeQuorum: 2 }).topicDefaults
        .minInsyncReplicas,
    ).toBe(1);
  });

  test("contradictory configs are rejected", () => {
    const configs = configsWith();
    const problem = (of: Record<string, string>): string | null =>
      configs.validateTopicConfigs(new Map(Object.entries(of)));
    expect(problem({ "min.compaction.lag.ms": "10", "max.compaction.lag.ms": "5" })).toContain(
      "(10) exceeds",
    );
    expect(problem({ "remote.storage.enable": "true" })).toContain("storage.remote.url");
    expect(problem({ "retention.weeks": "1" })).toBe("Unknown topic config name: retention.weeks");
    expect(problem({ "retention.ms": "1", "cleanup.policy": "compact,delete" })).toBeNull();
  });
});

test("configs: a long list is not parsed again for a response", () => {
  const spec = topicSpec("leader.replication.throttled.replicas");
  const list = Array(1000).fill("0:1").join();
  expect([formatValue(spec, "0:1, 0:1"), formatValue(spec, ` ${list}`)]).toEqual(["0:1", list]);
});

test("configs: group and broker numbers are parsed once after each change", () => {
  const configs = configsWith();
  const name = "share.record.lock.duration.ms";
  const read = () => [
    configs.shareRules("g").lockMs,
    configs.groupNumber("g", name),
    configs.brokerNumber(`group.${name}`),
  ];
  const expectValues = (...values: number[]): void => {
    expect(read()).toEqual(values);
    const parses = spyOn(Number, "parseFloat");
    read();
    const count = parses.mock.calls.length;
    parses.mockRestore();
    expect(count).toBe(0);
  };
  expectValues(30_000, 30_000, 30_000);
  configs.updateStatic(new Map([[`group.${name}`, "25000"]]));
  expectValues(25_000, 25_000, 25_000);
  for (const value of [40_000, 50_000]) {
    configs.change(ConfigResource.group, "g", [{ name, value: `  ${value}` }]);
    expectValues(value, value, 25_000);
  }
  const bound = { name: "group.share.max.record.lock.duration.ms", value: "45000" };
  configs.change(ConfigResource.broker, "", [bound]);
  expectValues(45_000, 45_000, 25_000);
  configs.change(ConfigResource.group, "g", [{ name, value: null }]);
  expectValues(25_000, 25_000, 25_000);
});

describe("configs: applying a change", () => {
  function change({ image }: MetadataFixture, name: string, value: string | null): void {
    const changes = [{ name, value }];
    const record = { kind: "configs", resource: ConfigResource.topic, name: "t", changes } as const;
    image.apply(record, image.index + 1);
  }

  test("does not read the topic's other values", () => {
    const fixture = new MetadataFixture();
    const padded = "5".padStart(stringBytesMax);
    fixture.create("t", 1, { "retention.ms": padded });
    const spies = [spyOn(Number, "parseFloat"), spyOn(RegExp.prototype, "test")];
    change(fixture, "segment.ms", "7");
    const texts = spies.flatMap((spy) => spy.mock.calls.map(([text]) => text));
    for (const spy of spies) spy.mockRestore();
    expect([texts.includes("7"), texts.includes(padded)]).toEqual([true, false]);
  });

  test("has the same result as reading all of them", () => {
    const fixture = new MetadataFixture({ "log.retention.hours": "2" });
    const { configs } = fixture.image;
    fixture.create("t");
    for (const [name, value] of [
      ["pyralog.mirror.source", "a"],
      ["max.message.bytes", "5"],
      ["retention.ms", "6"],
      ["min.insync.replicas", "2"],
      ["pyralog.mirror.source", null],
      ["max.message.bytes", "2000000000"],
      ["retention.ms", null],
      ["min.insync.replicas", null],
      ["max.message.bytes", null],
    ] as const) {
      change(fixture, name, value);
      const overrides = configs.of(ConfigResource.topic, "t");
      expect(fixture.image.topicByName("t")?.configs).toEqual(configs.topicConfigs(overrides));
      expect(configs.weight).toBe(configsWeightOf("t", overrides));
    }
  });
});
