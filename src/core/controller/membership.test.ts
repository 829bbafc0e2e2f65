import { expect, test } from "bun:test";
import type { PlannedCommand } from "../../contracts/host/commands.ts";
import { nodeId } from "../../base/ids.ts";
import { leaderRebalanceIntervalMs } from "../../limits/limits.ts";
import { Random } from "../../base/random.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { featureLevelMax, ClusterImage, plan } from "../metadata/metadata.ts";
import { Membership } from "./membership.ts";

const clusterId = "AAAAAAAAAAAAAAAAAAAAAQ";
const settings: Settings = {
  ...{ nodeId: nodeId(1), clusterId, version: "", bootId: 1, segmentBytes: 1, kafka: new Map() },
  ...{ durability: "fsync", replicationFactor: 3, writeQuorum: 2 },
  ...{ copysetStrategy: "per_partition", seed: [1, 2, 3, 4] },
};

test("membership: a returned node regains its leaderships once, after a delay", () => {
  const image = new ClusterImage(settings);
  const random = new Random(settings.seed, 0);
  const run = (command: PlannedCommand): void => {
    for (const record of plan(image, command, random).records) image.apply(record, image.index + 1);
  };
  for (const id of [1, 2, 3]) {
    const addresses = {
      host: "h",
      port: 1,
      listeners: [],
      bootstrapUsers: [],
      peerHost: "h",
      peerPort: 1,
      dataPort: 1,
      machine: -1 as const,
      isCoordinatorOnly: false,
      rack: null,
    };
    const lost = {
      version: "test",
      featureLevelMax,
      fileDefaults: null,
      failedBoot: 0,
      lostCache: false,
      isReplacement: false,
    };
    const disk = { ...lost, diskId: `d${id}`, bootId: id, bootCount: 1, logPosition: 0, clusterId };
    run({ kind: "register", node: nodeId(id), ...addresses, ...disk });
  }
  const counts = { partitions: 3, replicationFactor: 3, assignments: [], configs: [] };
  run({
    kind: "create-topics",
    topics: [{ name: "t", internal: false, ...counts }],
    validateOnly: false,
  });
  const node = nodeId(2);
  const incarnation = image.nodeOf(node)?.incarnation ?? 0;
  run({ kind: "fence", node, incarnation });
  run({ kind: "unfence", node, incarnation });

  const membership = new Membership(nodeId(1), {
    heartbeatMs: 50,
    rebuildDelayMs: 600_000,
    pauseGraceMs: 0,
    pollHost: () => false,
    dataAgeMs: () => 0,
    diskWaitMs: () => 0,
    silentPeerCount: () => 0,
  });
  membership.tick(1000);
  expect(membership.pollLeaderTransfers(image)).toBeNull();
  for (let now = 1000; now <= 1000 + leaderRebalanceIntervalMs; now += 50) {
    membership.tick(now);
    membership.onHeartbeat(node, 0);
  }
  const transfer = membership.pollLeaderTransfers(image);
  expect(transfer?.partitions.length).toBe(1);
  expect(membership.pollLeaderTransfers(image)).toBeNull();
  if (transfer !== null) run(transfer);
  membership.tick(1000 + 2 * leaderRebalanceIntervalMs);
  expect(membership.pollLeaderTransfers(image)).toBeNull();
});
