// Test fixture: an image with an in-memory metadata log. Commands are planned and applied
// synchronously.

import type { OutcomeOf, PlannedCommand } from "../../contracts/host/commands.ts";
import { nodeId, type Slot } from "../../base/ids.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import type { MetadataRecord } from "../../../proto/records/metadata.ts";
import {
  ClusterImage,
  featureLevelMax,
  type MetadataChange,
  plan,
  snapshotRecords,
} from "./metadata.ts";

export const fixtureSettings: Settings = {
  nodeId: nodeId(1),
  clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
  bootId: 1,
  segmentBytes: 64 * 1024 * 1024,
  version: "0.0.0-test",
  durability: "fsync",
  replicationFactor: 1,
  writeQuorum: 1,
  copysetStrategy: "per_partition",
  kafka: new Map(),
  seed: [1, 2, 3, 4],
};

export class MetadataFixture {
  readonly settings: Settings;
  readonly image: ClusterImage;
  readonly log: MetadataRecord[] = [];
  readonly changes: MetadataChange[] = [];
  readonly #random: Random;
  #bootCount = 0;

  /** Registers nodes 1 to `nodes`. */
  constructor(
    kafka: Readonly<Record<string, string>> = {},
    nodes = 1,
    overrides: Partial<Settings> = {},
  ) {
    this.settings = { ...fixtureSettings, ...overrides, kafka: new Map(Object.entries(kafka)) };
    this.image = new ClusterImage(this.settings);
    this.#random = new Random(this.settings.seed, 7);
    for (let node = 1; node <= nodes; node += 1) this.start(node);
  }

  /** Registers the node, as after a restart. */
  start(node = 1, overrides: Partial<Extract<PlannedCommand, { kind: "register" }>> = {}): void {
    this.#bootCount += 1;
    this.run({
      kind: "register",
      node: nodeId(node),
      host: "127.0.0.1",
      port: 9092,
      listeners: [],
      bootstrapUsers: [],
      peerHost: "127.0.0.1",
      peerPort: 0,
      dataPort: 0,
      machine: -1,
      isCoordinatorOnly: false,
      rack: null,
      version: "test",
      featureLevelMax,
      fileDefaults: null,
      failedBoot: 0,
      lostCache: false,
      isReplacement: false,
      bootId: this.#bootCount,
      diskId: `disk-${node}`,
      bootCount: this.#bootCount,
      logPosition: 0,
      clusterId: this.settings.clusterId,
      ...overrides,
    });
  }

  run<C extends PlannedCommand>(command: C): OutcomeOf<C> {
    const { records, outcome } = plan(this.image, command, this.#random);
    for (const record of records) {
      this.log.push(record);
      this.image.apply(record, this.image.index + 1, (change) => this.changes.push(change));
    }
    return outcome as OutcomeOf<C>; // proof: the outcome of a command has its kind
  }

  create(name: string, partitions = 1, configs: Readonly<Record<string, string | null>> = {}) {
    const values = Object.entries(configs).map(([key, value]) => ({ name: key, value }));
    const topic = {
      name,
      partitions,
      replicationFactor: -1,
      assignments: [],
      configs: values,
      internal: false,
    };
    const outcome = this.run({ kind: "create-topics", topics: [topic], validateOnly: false });
    return outcome.kind === "create-topics" ? outcome.topics[0] : undefined;
  }

  slot(name: string, partition = 0): Slot {
    const slot = this.image.topicByName(name)?.slotOf(partition);
    if (slot === undefined) throw new Error(`${name}/${partition} does not exist`);
    return slot;
  }
}

/** Returns the complete state of the image as snapshot records. */
export function snapshotOf(image: ClusterImage): MetadataRecord[] {
  const records: MetadataRecord[] = [];
  snapshotRecords(image, (record) => records.push(record));
  return records;
}

/** Builds an image from log records, which may start with a snapshot. */
export function buildImage(settings: Settings, records: readonly MetadataRecord[]): ClusterImage {
  const image = new ClusterImage(settings);
  for (const record of records) image.apply(record, image.index + 1);
  return image;
}
