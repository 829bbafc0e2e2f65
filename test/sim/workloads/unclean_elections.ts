// An operator who requests unclean elections for one topic whenever it fails over. Its rules:
//
// U1. An epoch ends below a committed offset only after an unclean election, and only if no surviving
//     replica had the batch at its end when the failover began.
// U2. A consumer skips an offset only if an unclean election found it on no surviving replica.
// U3. A fetched record stays at its offset, unless OffsetForLeaderEpoch reveals its truncation (KIP-320).
// U4. No replica's high watermark is above its leader's.
// U5. In the end, no disk has a truncated batch, and the partition serves idempotent producers.

import { ErrorCode } from "../../../src/base/error_code.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import { copysetAt, isReplicaAt } from "../../../src/contracts/log/copyset.ts";
import { epochRecord, epochContaining } from "../../../src/contracts/log/epochs.ts";
import { batchBaseOffset, batchesOf, batchLeaderEpoch } from "../../../src/wire/batch.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { Client, isOk } from "../client.ts";
import { fullStateErrorsOf } from "../pools.ts";
import { type SimNode, wallClockStartMs } from "../node/node.ts";
import { addressOf, type Channel } from "../node/transport.ts";
import type { Scenario, Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";
import { remoteRack } from "./consumers.ts";

export const uncleanTopic = "unclean";
const sampleMs = 10;

/** Every batch has one record. */
interface Fetched {
  readonly epoch: number;
  readonly value: string;
}

/** For each `epoch/offset`, the replicas that are not abandoned and have it synced. */
type Survivors = ReadonlyMap<string, readonly NodeId[]>;

interface Election {
  readonly epoch: number;
  readonly survivors: Survivors;
}

/** Both a workload and its checker. */
export function uncleanElections(scenario: Scenario): Checker {
  const { workloads, replicationFactor, outage, bucket } = scenario.parameters;
  const isEnabled = workloads.includes("uncleanElections") && replicationFactor > 1;
  if (!isEnabled || outage !== "none" || bucket === 1) return {};
  const model = new UncleanModel(scenario);
  let isStarted = false;
  return {
    onCommitted() {
      model.onCommitted();
      if (isStarted || scenario.cluster.image.topicCount === 0) return;
      isStarted = true;
      scenario.spawn("unclean elections", model.run());
    },
    verify: () => scenario.spawn("unclean elections", model.verify()),
  };
}

class UncleanModel {
  readonly #scenario: Scenario;
  readonly #elections: Election[] = [];
  /** The highest offset that each epoch's leader has committed. */
  readonly #committedTo = new Map<number, number>();
  /** The end of each epoch that is sealed, and whether U1 allows committed offsets beyond it. */
  readonly #ends = new Map<number, { readonly end: number; readonly mayTruncate: boolean }>();
  readonly #fetched: (Fetched & { readonly offset: number })[] = [];
  /** Since the unsealed epoch began. */
  readonly #abandoned = new Set<NodeId>();
  #last: { readonly epoch: number; readonly abandoned: readonly NodeId[] } = {
    epoch: 0,
    abandoned: [],
  };
  #target = 1;
  #atFailover: Survivors | null = null;

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
  }

  get #slot(): Slot | undefined {
    return this.#scenario.cluster.image.topicByName(uncleanTopic)?.slotOf(0);
  }

  *run(): Task {
    const scenario = this.#scenario;
    const { parameters, random, cluster } = scenario;
    const client = new Client(scenario);
    // With a write quorum of 1, every failover of a stopped leader needs an unclean election.
    const canLoseData = parameters.durability === "os" || parameters.faults.includes("diskLoss");
    const configs = [
      { name: "min.insync.replicas", value: "1" },
      { name: "pyralog.write.quorum.floor", value: "none" },
    ].filter(() => !canLoseData);
    const { replicationFactor } = parameters;
    const topics = [{ name: uncleanTopic, numPartitions: 1, replicationFactor, configs }];
    while (this.#slot === undefined) {
      yield* client.request(client.anyNode(), "CreateTopics", 7, { topics, timeoutMs: 1000 });
      yield* scenario.think();
    }
    const slot = this.#slot;
    const repeat = (name: string, step: (client: Client) => Task<unknown>): void => {
      const own = new Client(scenario);
      function* loop(): Task {
        while (scenario.isActive) {
          yield* step(own);
          yield* scenario.think(0.3);
        }
      }
      scenario.spawn(name, loop());
    };
    for (let i = 0; i < 3; i += 1) repeat("unclean producer", (own) => this.#produce(own, -1));
    repeat("unclean consumer", (own) => {
      const from = Math.max(0, ...this.#committedTo.values()) - random.below(10);
      return this.#fetch(own, own.anyNode(), Math.max(0, from));
    });
    repeat("unclean operator", function* (own) {
      if (cluster.image.epochStateOf(slot) === "open" && !random.chance(100)) return;
      const topicPartitions = [{ topic: uncleanTopic, partitions: [0] }];
      const request = { electionType: 1, topicPartitions };
      const response = yield* own.request(own.anyNode(), "ElectLeaders", 2, request);
      const { ELECTION_NOT_NEEDED, ELIGIBLE_LEADERS_NOT_AVAILABLE } = ErrorCode;
      const result = response?.replicaElectionResults[0]?.partitionResult[0];
      isOk(result, ELECTION_NOT_NEEDED, ELIGIBLE_LEADERS_NOT_AVAILABLE);
    });
    if (parameters.faults.includes("partition"))
      repeat("unclean outage", () => this.#isolateQuorum(slot));
    for (; scenario.isActive; yield* scenario.sleep(sampleMs)) this.#sample(slot);
  }

  /** Cuts off the leader with a write quorum, which keeps committing. Random faults rarely do that. */
  *#isolateQuorum(slot: Slot): Task {
    const scenario = this.#scenario;
    const { image, network, nodes } = scenario.cluster;
    yield* scenario.sleep(scenario.random.below(1500));
    if (!scenario.isActive) return;
    const placement = image.placementOf(slot);
    const leader = image.leaderOf(slot);
    const members = copysetAt(placement, this.#committedTo.get(image.targetOf(slot)) ?? 0);
    const quorum = members.toSorted((a, b) => Number(b === leader) - Number(a === leader));
    const side = [leader, ...quorum.slice(0, placement.writeQuorum)];
    const others = nodes.map(({ id }) => id).filter((id) => !side.includes(id));
    const cut = (channel: Channel): (() => void) =>
      network.partition(
        side.map((id) => addressOf(id, channel)),
        others.map((id) => addressOf(id, channel)),
        "both",
      );
    const healData = cut("data");
    yield* scenario.sleep(scenario.random.pick([0, 100, 700]));
    // The other replicas then get the newest batches, after a gap.
    const hasGap = scenario.random.chance(400);
    if (hasGap) healData();
    yield* scenario.sleep(hasGap ? 60 : 0);
    const heals = [cut("control"), hasGap ? cut("data") : healData];
    yield* scenario.sleep(scenario.random.pick([500, 1000]));
    for (const heal of heals) heal();
  }

  *#produce(client: Client, producerId: number): Task<boolean> {
    const value = new TextEncoder().encode(`${this.#scenario.count("uncleanRecordsSent")}`);
    const records = buildBatch(
      [
        {
          key: this.#scenario.parameters.keyReads === 1 ? value.subarray(-1) : null,
          value,
          timestamp: wallClockStartMs,
        },
      ],
      producerId < 0 ? {} : { producerId, producerEpoch: 0, baseSequence: 0 },
    );
    const topics = [{ name: uncleanTopic, partitions: [{ index: 0, records }] }];
    const request = { acks: -1, timeoutMs: 300, topics };
    const response = yield* client.request(
      client.guessLeader(uncleanTopic, 0),
      "Produce",
      9,
      request,
    );
    return isOk(response?.topics[0]?.partitions[0], ...fullStateErrorsOf(this.#scenario));
  }

  /** Returns the batches by offset, with null for one that has no record. */
  *#fetch(client: Client, node: SimNode, fetchOffset: number): Task<Map<number, Fetched | null>> {
    const partitions = [{ partition: 0, fetchOffset, partitionMaxBytes: 1 << 20 }];
    const topics = [{ topic: uncleanTopic, partitions }];
    const request = { maxWaitMs: 50, minBytes: 1, maxBytes: 1 << 20, topics, rackId: remoteRack };
    const result = (yield* client.request(node, "Fetch", 12, request))?.responses[0]?.partitions[0];
    const batches = new Map<number, Fetched | null>();
    if (!isOk(result, ErrorCode.OFFSET_OUT_OF_RANGE)) return batches;
    for (const batch of batchesOf(result?.records ?? new Uint8Array(0))) {
      const records = readBatch(batch, 0);
      if (isRejected(records)) fail(`${uncleanTopic}: fetched a malformed batch`);
      const offset = batchBaseOffset(viewOf(batch), 0);
      const epoch = batchLeaderEpoch(viewOf(batch), 0);
      const value = new TextDecoder().decode(records[0]?.value ?? undefined);
      batches.set(offset, records.length === 0 ? null : { epoch, value });
      if (records.length > 0) this.#fetched.push({ offset, epoch, value });
    }
    return batches;
  }

  #sample(slot: Slot): void {
    const { nodes, image } = this.#scenario.cluster;
    const views = nodes.flatMap(({ id, process }) => {
      const local = process?.data.image.topicByName(uncleanTopic)?.slotOf(0);
      if (!process || local === undefined) return [];
      const { partitions } = process.data.node.broker;
      if (!partitions.isStored(local)) return [];
      const epoch = process.data.image.targetOf(local);
      const isLeader = partitions.isOpen(local);
      return [{ id, epoch, isLeader, highWatermark: partitions.highWatermarkOf(local) }];
    });
    for (const { epoch, highWatermark } of views.filter(({ isLeader }) => isLeader)) {
      this.#committedTo.set(epoch, highWatermark);
      const ahead = views.find(
        (each) => each.epoch === epoch && each.highWatermark > highWatermark,
      );
      if (ahead !== undefined && epoch === image.epochOf(slot))
        this.#scenario.checkDurable(
          false,
          () =>
            `U4: node ${ahead.id} has high watermark ${ahead.highWatermark}, its leader ${highWatermark}`,
        );
    }
  }

  #batchesOn({ drive }: SimNode) {
    const topic = this.#scenario.cluster.image.topicByName(uncleanTopic);
    return drive.log.streams.get(`${topic?.id}/0`)?.batches ?? [];
  }

  onCommitted(): void {
    const { cluster } = this.#scenario;
    const { image } = cluster;
    const slot = this.#slot;
    if (slot === undefined) return;
    const election = image.uncleanElectionOf(slot) ?? this.#last;
    const before = this.#last;
    this.#last = election;
    for (const node of election.abandoned) this.#abandoned.add(node);
    if (
      election.epoch > before.epoch ||
      election.abandoned.some((node) => !before.abandoned.includes(node))
    ) {
      this.#elections.push({ epoch: election.epoch, survivors: this.#findSurvivors(slot) });
      this.#scenario.count("uncleanElections");
    }
    if (this.#target !== image.targetOf(slot)) this.#onSeal(slot, this.#target);
    if (image.epochStateOf(slot) === "recovering") this.#atFailover ??= this.#findSurvivors(slot);
  }

  #onSeal(slot: Slot, epoch: number): void {
    const { cluster } = this.#scenario;
    const { image } = cluster;
    const { end } = image.epochEnd(slot, epoch, image.targetStartOf(slot));
    const isSurvivor = (id: NodeId): boolean =>
      !this.#abandoned.has(id) &&
      this.#batchesOn(cluster.node(id)).some((each) => each.epoch === epoch && each.base === end);
    const hasSurvived = this.#atFailover?.get(`${epoch}/${end}`)?.some(isSurvivor) === true;
    this.#ends.set(epoch, { end, mayTruncate: this.#last.epoch === epoch && !hasSurvived });
    this.#target = image.targetOf(slot);
    this.#atFailover = null;
    this.#abandoned.clear();
  }

  #findSurvivors(slot: Slot): Survivors {
    const { nodes, image } = this.#scenario.cluster;
    const epochs = image.epochsOf(slot);
    const survivors = new Map<string, NodeId[]>();
    for (const node of nodes.filter(({ id }) => !this.#abandoned.has(id)))
      for (const { epoch, base, position } of this.#batchesOn(node)) {
        const placement = epochRecord(epochs, epoch)?.placement;
        if (placement === undefined || !isReplicaAt(placement, base, node.id)) continue;
        const key = `${epoch}/${base}`;
        if (position <= node.drive.log.durable)
          survivors.set(key, [...(survivors.get(key) ?? []), node.id]);
      }
    return survivors;
  }

  *verify(): Task {
    const scenario = this.#scenario;
    const { image, nodes } = scenario.cluster;
    const slot = this.#slot ?? fail(`${uncleanTopic} was never created`);
    for (const [epoch, { end, mayTruncate }] of this.#ends) {
      const committedTo = this.#committedTo.get(epoch) ?? 0;
      if (committedTo <= end) continue;
      scenario.count("uncleanTruncations");
      scenario.checkDurable(
        mayTruncate,
        () => `U1: epoch ${epoch} committed to ${committedTo} and ends at ${end}`,
      );
    }
    const client = new Client(scenario);
    while (!(yield* this.#produce(client, 1 << 30))) yield* scenario.think();
    this.#sample(slot);
    const leader = (): SimNode => client.guessLeader(uncleanTopic, 0);
    const log = new Map<number, Fetched | null>();
    const logEnd = this.#committedTo.get(image.targetOf(slot)) ?? 0;
    for (let next = 0; next < logEnd; yield* scenario.think(0.1))
      for (const [offset, batch] of yield* this.#fetch(client, leader(), next)) {
        log.set(offset, batch);
        next = offset + 1;
      }
    for (let offset = 0; offset < logEnd; offset += 1) {
      if (log.get(offset)) continue;
      scenario.count("uncleanSkips");
      const epoch = epochContaining(image.epochsOf(slot), offset)?.epoch ?? 0;
      const isLost = this.#elections.some(
        (each) =>
          each.epoch >= epoch &&
          (scenario.lossyFaults > 0 || !each.survivors.has(`${epoch}/${offset}`)),
      );
      scenario.checkDurable(isLost, () => `U2: offset ${offset} of epoch ${epoch} was skipped`);
    }
    for (const [leaderEpoch, records] of Map.groupBy(this.#fetched, ({ epoch }) => epoch)) {
      const topics = [{ topic: uncleanTopic, partitions: [{ partition: 0, leaderEpoch }] }];
      let result;
      do
        result = (yield* client.request(leader(), "OffsetForLeaderEpoch", 4, { topics }))?.topics[0]
          ?.partitions[0];
      while (result === undefined || !isOk(result));
      for (const { offset, value } of records) {
        const now = log.get(offset)?.value ?? value;
        scenario.checkDurable(
          offset >= result.endOffset || now === value,
          () => `U3: offset ${offset} changed from "${value}" to "${now}"`,
        );
      }
    }
    const epochs = image.epochsOf(slot);
    for (const node of nodes)
      for (const { epoch, base } of this.#batchesOn(node))
        if (
          epochContaining(epochs, base)?.epoch !== epoch &&
          base >= image.epochEnd(slot, epoch, image.targetStartOf(slot)).end
        )
          fail(`U5: node ${node.id} still stores offset ${base} of epoch ${epoch}`);
  }
}
