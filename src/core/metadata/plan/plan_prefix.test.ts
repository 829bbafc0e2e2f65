import { expect, test } from "bun:test";
import { elementAt } from "../../../base/arrays.ts";
import { nodeId, noTopicId, partitionIndex } from "../../../base/ids.ts";
import { emptyPrefix } from "../../../contracts/log/prefix.ts";
import { buildImage, MetadataFixture, snapshotOf } from "../fixture.ts";

/** A partition on nodes 1 to 3 of four, and a finished pass whose chunk nodes 1 and 2 store. */
function afterPass() {
  const fixture = new MetadataFixture({}, 4);
  const { image } = fixture;
  const topic = {
    name: "t",
    partitions: -1,
    replicationFactor: -1,
    internal: false,
    assignments: [{ partition: 0, nodes: [1, 2, 3] }],
    configs: [{ name: "cleanup.policy", value: "compact" }],
  };
  fixture.run({ kind: "create-topics", topics: [topic], validateOnly: false });
  const name = { topic: image.topicByName("t")?.id ?? noTopicId, partition: partitionIndex(0) };
  const chunks = [{ epoch: 1, sequence: 1, end: 9, bytes: 100, overheadBytes: 0, maxTimestamp: 5 }];
  const prefix = { ...emptyPrefix, version: { epoch: 1, sequence: 2 }, end: 9, chunks };
  const acks = [...image.nodes()].slice(0, 2).map((node) => ({ ...node, sequences: [1] }));
  const command = {
    kind: "commit-prefix",
    ...name,
    parent: emptyPrefix.version,
    prefix,
    acks,
    deleteRetentionMs: 86_400_000,
    minCompactionLagMs: 0,
  } as const;
  return { fixture, name, command, slot: fixture.slot("t") };
}

test("prefix: a commit moves the start of the tail but not of the log, and is in snapshots", () => {
  const { fixture, command, slot } = afterPass();
  fixture.run(command);
  const image = buildImage(fixture.settings, snapshotOf(fixture.image));
  expect(image.prefixOf(slot)).toEqual(command.prefix);
  expect<number[]>([image.logStartOf(slot), image.epochsOf(slot).logStart]).toEqual([0, 9]);
});

const races: Record<string, (state: ReturnType<typeof afterPass>) => unknown> = {
  "the leader has changed": ({ fixture, name }) =>
    fixture.run({ kind: "transfer", partitions: [{ ...name, leader: nodeId(2) }] }),
  "an acknowledging node has a new disk": ({ fixture }) =>
    fixture.start(2, { diskId: "new", isReplacement: true }),
  "a node has acknowledged a different chunk": ({ command }) =>
    elementAt(command.acks, 1).sequences.fill(7),
  "a reassignment has started": ({ fixture, name }) =>
    fixture.run({ kind: "reassign", partitions: [{ ...name, nodes: [1, 2, 4] }] }),
  "the leader has abandoned the pass": ({ fixture, command }) =>
    fixture.run({ ...command, prefix: { ...emptyPrefix, version: { epoch: 1, sequence: 3 } } }),
  "the topic is no longer compacted": ({ fixture }) =>
    fixture.run({
      kind: "alter-configs",
      changes: [{ resource: "topic", name: "t", replace: true, operations: [] }],
      validateOnly: false,
    }),
};

for (const name of ["delete.retention.ms", "min.compaction.lag.ms"])
  races[`${name} has grown`] = ({ fixture }) => {
    const operations = [{ name, operation: "set", value: "86400001" }] as const;
    const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
    fixture.run({ kind: "alter-configs", changes, validateOnly: false });
  };

for (const [description, race] of Object.entries(races))
  test(`prefix: a commit is skipped if ${description}`, () => {
    const state = afterPass();
    race(state);
    state.fixture.run(state.command);
    expect(state.fixture.image.prefixOf(state.slot).end).toBe(0);
  });
