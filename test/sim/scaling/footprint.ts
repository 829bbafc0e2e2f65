// What striped partitions cost a node in one simulated cluster: memory, and the work of a failover.

import { heapStats } from "bun:jsc";
import { isAssignedTo } from "../../../src/contracts/log/epochs.ts";
import { fail } from "../violation.ts";
import { Meter, type Work } from "./measure.ts";
import { SteadyCluster } from "./steady_cluster.ts";

const partitionsPerNode = 20;
const failoverMs = 600;

/** Per partition that a node leads or stores. */
export interface Footprint {
  readonly nodes: number;
  /** How many partitions that is, on average. */
  readonly partitions: number;
  readonly heapBytes: number;
  /** The partitions of which the node has only the metadata. */
  readonly otherPartitions: number;
  /** On the data thread of the busiest surviving node, after one node has failed. */
  readonly failover: Work;
}

function heapBytes(): number {
  Bun.gc(true);
  const { heapSize, extraMemorySize } = heapStats();
  return Math.max(heapSize, extraMemorySize);
}

export function measureFootprint(nodes: number): Footprint {
  const cluster = new SteadyCluster(nodes, { copysetStrategy: "per_record_coordinator" }).start();
  const { image } = cluster;
  const create = (name: string): number => {
    cluster.createTopic(name, nodes * partitionsPerNode);
    cluster.runFor(200);
    return heapBytes();
  };
  // The first topic pays for compiled code and for the tables that all topics share.
  const heapBefore = create("first");
  const heapAfter = create("second");
  const slots = [...image.topics()].flatMap((topic) => [...topic.partitionSlots()]);
  const epochs = slots.map((slot) => image.epochsOf(slot));
  const countOn = (id: (typeof cluster.nodes)[number]["id"]): number =>
    epochs.filter((each) => isAssignedTo(each, id)).length;
  const assigned = cluster.nodes.reduce((sum, { id }) => sum + countOn(id), 0);

  const victim = cluster.nodes.findLast((node) => node !== cluster.controller) ?? fail("one node");
  const meters = cluster.nodes.filter((node) => node !== victim).map((node) => new Meter(node));
  const workDuring = (start: () => void): readonly Work[] => {
    for (const meter of meters) meter.reset();
    start();
    cluster.runFor(failoverMs);
    return meters.map((meter) => meter.workPer(countOn(meter.node.id), ["data"]));
  };
  const idle = workDuring(() => {});
  const busy = workDuring(() => victim.cutPower(0));
  for (const slot of slots)
    if (
      image.isLedBy(slot, victim.id) ||
      image.isReassigning(slot) ||
      image.epochStateOf(slot) !== "open"
    )
      fail(`the failover took more than ${failoverMs} ms`);
  const most = (name: keyof Work): number =>
    Math.max(...busy.map((work, i) => work[name] - (idle[i]?.[name] ?? 0)));
  return {
    nodes,
    partitions: assigned / nodes,
    otherPartitions: (slots.length * nodes) / assigned - 1,
    heapBytes: (heapAfter - heapBefore) / (assigned / 2),
    failover: { messages: most("messages"), bytes: most("bytes"), statements: most("statements") },
  };
}
