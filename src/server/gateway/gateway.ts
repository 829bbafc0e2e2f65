// Between HTTP and the node: a request becomes the same Call that a Kafka frame becomes, and its
// answer comes back as a promise. One promise per request, none per record.
//
// An origin is to the node what a Kafka connection is. All requests that are answered at once share
// one; a wait for records has one of its own, so that it can be given up alone.

import { ErrorCode } from "../../base/error_code.ts";
import {
  type NodeId,
  type None,
  none,
  type Offset,
  type PartitionIndex,
  partitionIndex,
  type TopicId,
} from "../../base/ids.ts";
import { frameOverheadBytes, httpRequestsMax, httpWaitingBytesMax } from "../../base/limits.ts";
import { Unreachable } from "../../client/connection.ts";
import type { Command, Outcome, OutcomeOf } from "../../base/commands.ts";
import type { Call } from "../../base/node_contract.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { ProduceRequest, ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import type { RequestOf, ResponseOf } from "../../../proto/schema.ts";
import { type ApiName, apis } from "../../wire/apis.ts";
import { factsOf } from "../validation/batch_validator.ts";
import type { Door, Host } from "../host.ts";
import { Bodies } from "../http/body.ts";
import {
  isElsewhere,
  isRepeatable,
  lookMs,
  merged,
  moved,
  Others,
  ownOr,
  partsOf,
  type Share,
} from "./forwarding.ts";
import { busy, Problem, problemOf, stopped } from "./problems.ts";

type Request<N extends ApiName> = RequestOf<(typeof apis)[N]>;
type Response<N extends ApiName> = ResponseOf<(typeof apis)[N]>;
export type Produced = ProduceResponse["topics"][number]["partitions"][number];

const noFacts = new Float64Array(0);
const clientId = "http";
/** acks=-1 waits so long for its copies. */
const produceMsMax = 30_000;

/** Between two looks at the nodes that a wait for records is about. */
const sharedWaitMs = 100;
/** A request waits so long for the next leader: one is there within a second, or there is no majority. */
const takeoverMsMax = 5000;
/** Between two questions who leads, at last: all who wait ask. */
const pauseMsMax = 400;

interface Fetched {
  readonly responses: readonly {
    readonly partitions: readonly {
      readonly errorCode: number;
      readonly records: Uint8Array | null;
    }[];
  }[];
}

function saysSomething(answer: unknown): boolean {
  const { responses } = answer as Fetched; // proof: only Fetch waits
  return responses.some(({ partitions }) =>
    partitions.some(({ errorCode, records }) => errorCode !== 0 || (records?.byteLength ?? 0) > 0),
  );
}

/** With records that outlive the step. */
function kept(answer: unknown): unknown {
  const fetched = answer as Fetched; // proof: an answer of Fetch
  const responses = fetched.responses.map((topic) => ({
    ...topic,
    partitions: topic.partitions.map((each) => ({
      ...each,
      records: each.records === null ? null : new Uint8Array(each.records),
    })),
  }));
  return { ...fetched, responses };
}

/** With records of its own. HTTP sends one batch at a time. */
function copied(request: object): ProduceRequest {
  const { topics, ...rest } = request as ProduceRequest; // proof: the request of that API
  const own = topics.map(({ partitions, ...topic }) => ({
    ...topic,
    partitions: partitions.map(({ index, records }) => ({
      index,
      records: records === null ? null : new Uint8Array(records),
    })),
  }));
  return { ...rest, topics: own };
}

function unreachable(error: unknown): Problem {
  const because = error instanceof Error ? error.message : String(error);
  return problemOf(ErrorCode.NOT_LEADER_OR_FOLLOWER, `another node has to answer: ${because}`);
}

/** As an answer, so that those of other nodes count. */
function lostOne(error: unknown): Unreachable {
  if (error instanceof Unreachable) return error;
  throw error;
}

interface Pending {
  readonly resolve: (response: unknown) => void;
  readonly reject: (problem: Problem) => void;
}

/** Where calls come from and answers go to. */
export class Origin implements Door {
  readonly id: number;
  readonly #bridge: Bridge;
  readonly #pending = new Map<number, Pending>();
  /** Those that other nodes answer, wholly or in part. */
  readonly #away = new Set<Pending>();
  readonly #others: Others;
  #order = 0;
  #closed = false;

  constructor(bridge: Bridge) {
    this.#bridge = bridge;
    this.#others = new Others(bridge.host.node.broker, bridge.overTls);
    this.id = bridge.host.addConnection(this);
  }

  /**
   * One request. `keep` runs while the answer is valid and takes from it what outlives the step:
   * records are views.
   */
  ask<N extends ApiName, T>(
    name: N,
    request: Request<N>,
    keep: (response: Response<N>) => T,
  ): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      const answered = (response: unknown): void => resolve(keep(response as Response<N>)); // proof: the answer of that API
      this.submit(name, request, { resolve: answered, reject });
    });
  }

  /** One request to one node. */
  askNode<N extends ApiName>(node: NodeId, name: N, request: Request<N>): Promise<Response<N>> {
    return new Promise<Response<N>>((resolve, reject) => {
      const answered = (response: unknown): void => resolve(response as Response<N>); // proof: the answer of that API
      const to = ownOr(this.#bridge.host.node.broker, node);
      const share: Share = (whole) => [{ node: to, request: whole }];
      this.#askAll(name, request, share, { resolve: answered, reject }, none, 0);
    });
  }

  /** Records of a Produce are the caller's again at once. */
  submit(
    name: ApiName,
    request: object,
    pending: Pending,
    expectedEnd: Offset | None = none,
  ): void {
    if (this.#closed) return pending.reject(stopped());
    const { broker } = this.#bridge.host.node;
    if (broker.replicas === null) return this.#submitHere(name, request, pending, expectedEnd);
    const share: Share = (whole) => partsOf(broker, name, whole);
    const askAll = (): void => this.#askAll(name, request, share, pending, expectedEnd);
    const isRepeated = expectedEnd === none && isRepeatable(name, request);
    const isProduce = name === "Produce";
    if ((isProduce && isRepeated) || share(request) !== null) return askAll();
    if (isProduce) return this.#submitHere(name, request, pending, expectedEnd);
    // This node may stop leading while a reader waits. Its step has to end before more is asked.
    const resolve = (answer: unknown): void => {
      if (!isElsewhere(name, answer, isRepeated)) return pending.resolve(answer);
      queueMicrotask(() => (this.#closed ? pending.reject(stopped()) : askAll()));
    };
    this.#submitHere(name, request, { resolve, reject: pending.reject }, expectedEnd);
  }

  /** Asks each node for its part. `patienceMs`: how long to wait for who follows a lost one. */
  #askAll(
    name: ApiName,
    request: object,
    share: Share,
    pending: Pending,
    expectedEnd: Offset | None,
    patienceMs = takeoverMsMax,
  ): void {
    if (this.#bridge.inFlight >= httpRequestsMax) return pending.reject(busy());
    this.#bridge.inFlight += 1;
    this.#away.add(pending);
    const settle = (then: () => void): void => {
      if (!this.#away.delete(pending)) return;
      this.#bridge.inFlight -= 1;
      then();
    };
    const whole = name === "Produce" ? copied(request) : request;
    this.#gather(name, whole, share, expectedEnd, patienceMs).then(
      (answer) => settle(() => pending.resolve(answer)),
      (error) =>
        settle(() => pending.reject(error instanceof Problem ? error : unreachable(error))),
    );
  }

  /** Several nodes cannot wait together for the first record: they are asked again and again. */
  async #gather(
    name: ApiName,
    whole: { readonly maxWaitMs?: number },
    share: Share,
    expectedEnd: Offset | None,
    patienceMs: number,
  ): Promise<unknown> {
    const { maxWaitMs = 0 } = whole;
    const deadline = performance.now() + maxWaitMs;
    const isRepeated = expectedEnd === none && isRepeatable(name, whole);
    let giveUpAt = Number.POSITIVE_INFINITY;
    let pauseMs = lookMs;
    for (;;) {
      if (this.#closed) throw stopped();
      const parts = share(whole) ?? [{ node: null, request: whole }];
      const isShared = parts.length > 1 && maxWaitMs > 0;
      const waitMs = isShared ? 0 : Math.max(0, Math.round(deadline - performance.now()));
      const asked = parts.map(({ node, request }) => {
        const part = maxWaitMs > 0 ? { ...request, maxWaitMs: waitMs } : request;
        if (node === null) return this.#askHere(name, part, expectedEnd);
        return this.#others.ask(node, name, part, share, waitMs, expectedEnd).catch(lostOne);
      });
      const answers = await Promise.all(asked);
      if (answers.includes(moved)) continue;
      const given = answers.filter(
        (each) => !(each instanceof Unreachable) && !isElsewhere(name, each, isRepeated),
      );
      // A reader goes on with the partitions that are led.
      const goesOn = name === "Fetch" && given.some((each) => saysSomething(each));
      if (given.length === answers.length || goesOn) {
        const answer = merged(name, given);
        if (!isShared || goesOn || performance.now() >= deadline) return answer;
        giveUpAt = Number.POSITIVE_INFINITY;
        pauseMs = lookMs;
        await Bun.sleep(sharedWaitMs);
        continue;
      }
      giveUpAt = Math.min(giveUpAt, performance.now() + patienceMs);
      if (performance.now() >= giveUpAt) {
        const lost = answers.find((each) => each instanceof Unreachable);
        if (lost !== undefined) throw lost;
        return merged(name, answers);
      }
      await Bun.sleep(pauseMs);
      pauseMs = Math.min(2 * pauseMs, pauseMsMax);
    }
  }

  /** The part of this node, with records that outlive the step. */
  #askHere(name: ApiName, request: object, expectedEnd: Offset | None): Promise<unknown> {
    return new Promise((resolve, reject) => {
      const keep = (answer: unknown): void => resolve(name === "Fetch" ? kept(answer) : answer);
      this.#submitHere(name, request, { resolve: keep, reject }, expectedEnd);
    });
  }

  #submitHere(name: ApiName, request: unknown, pending: Pending, expectedEnd: Offset | None): void {
    if (this.#closed) return pending.reject(stopped());
    const { host } = this.#bridge;
    if (this.#bridge.inFlight >= httpRequestsMax) return pending.reject(busy());
    const { key, versions } = apis[name];
    const order = this.#order;
    this.#order += 1;
    this.#pending.set(order, pending);
    this.#bridge.inFlight += 1;
    host.work();
    this.#bridge.requests += 1;
    host.request({
      connection: this.id,
      order,
      apiKey: key,
      version: versions[1],
      correlationId: order,
      clientId,
      host: this.#bridge.address.host,
      port: this.#bridge.address.port,
      peer: "http",
      request,
      facts: name === "Produce" ? this.#factsOf(request) : noFacts,
      expectedEnd,
      atMostOnce: true,
      receivedMs: performance.now(),
    });
    host.flush();
  }

  /** Valid for the step that comes now. */
  #factsOf(request: unknown): Float64Array {
    const produce = request as ProduceRequest; // proof: the request of that API
    const records = produce.topics[0]?.partitions[0]?.records ?? null;
    return records === null ? noFacts : factsOf(this.#bridge.host, produce, records);
  }

  answer(call: Call, response: unknown): void {
    const pending = this.#pending.get(call.order);
    if (pending === undefined) return;
    this.#pending.delete(call.order);
    this.#bridge.inFlight -= 1;
    pending.resolve(response);
  }

  flush(): void {}

  resume(): void {}

  /** Only a produce without an answer asks for this, and HTTP sends none. */
  close(_reason: string): void {
    this.leave();
  }

  /** Gives up what is not answered. */
  leave(): void {
    if (this.#closed) return;
    this.#closed = true;
    for (const { reject } of this.#pending.values()) reject(stopped());
    for (const { reject } of this.#away) reject(stopped());
    this.#bridge.inFlight -= this.#pending.size + this.#away.size;
    this.#pending.clear();
    this.#away.clear();
    this.#others.close();
    this.#bridge.left(this);
    this.#bridge.host.removeConnection(this);
    this.#bridge.host.flush();
  }
}

/** A produce that waits for the disk to take it. */
interface Parked {
  readonly bytes: number;
  readonly run: () => void;
}

/** An answer that goes on. */
export interface Stream {
  /** The node stops. */
  end(): void;
  /** Monotonic ms of the last sign of the client; null where something else watches it. */
  readonly lastActive: number | null;
  /** The client has been silent for too long. */
  giveUp(): void;
}

export class Bridge implements Door {
  readonly host: Host;
  /** Of the Kafka listener: where a Kafka client would come back to. */
  readonly address: { readonly host: string; readonly port: number };
  /** The Kafka listeners of this cluster speak TLS. */
  readonly overTls: boolean;
  inFlight = 0;
  /** Requests that became calls. */
  requests = 0;
  /** Answers that go on until somebody ends them. */
  readonly streams = new Set<Stream>();
  readonly bodies = new Bodies(() => this.host.now());
  #turn = 0;
  readonly #shared: Origin;
  readonly #waits = new Set<Origin>();
  readonly #parked: Parked[] = [];
  #parkedBytes = 0;

  constructor(
    host: Host,
    address: { readonly host: string; readonly port: number },
    overTls: boolean,
  ) {
    this.host = host;
    this.address = address;
    this.overTls = overTls;
    this.#shared = new Origin(this);
  }

  topic(name: string): Topic | undefined {
    return this.host.node.broker.image.topicByName(name);
  }

  /** The topic, or the problem that there is none. */
  knownTopic(name: string): Topic {
    const topic = this.topic(name);
    if (topic === undefined)
      throw problemOf(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, `there is no topic "${name}"`);
    return topic;
  }

  /** The partition, or the problem that there is none. */
  knownPartition(topic: Topic, index: number): PartitionIndex {
    if (topic.slots[index] !== undefined) return partitionIndex(index);
    const last = topic.slots.length - 1;
    throw new Problem(
      "unknown-partition",
      `topic "${topic.name}" has no partition ${index}. Its partitions are 0 to ${last}; POST /v1/topics/${topic.name}/partitions adds some.`,
      { kafkaCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION },
    );
  }

  ask<N extends ApiName>(name: N, request: Request<N>): Promise<Response<N>> {
    return this.#shared.ask(name, request, (response) => response);
  }

  askNode<N extends ApiName>(node: NodeId, name: N, request: Request<N>): Promise<Response<N>> {
    return this.#shared.askNode(node, name, request);
  }

  /** Carries out a command of an operator that no API of Kafka has. */
  command<C extends Command>(command: C): Promise<OutcomeOf<C>> {
    return new Promise((resolve) => {
      const done = (outcome: Outcome): void => resolve(outcome as OutcomeOf<C>); // proof: it is that command's
      this.host.work();
      this.host.input({ kind: "wanted", command, done });
      this.host.flush();
    });
  }

  /** For one wait that may be given up. */
  origin(): Origin {
    const origin = new Origin(this);
    this.#waits.add(origin);
    return origin;
  }

  left(origin: Origin): void {
    this.#waits.delete(origin);
  }

  /** Answers every wait now: the node stops. */
  endWaits(): void {
    for (const origin of this.#waits) origin.leave();
    for (const stream of this.streams) stream.end();
  }

  /**
   * One batch for one partition, like a Produce with that batch: it waits while the disk has no room
   * for it. The bytes are the caller's again at once. `expectedEnd`: only if the partition ends
   * there.
   */
  produce(
    topicId: TopicId,
    index: PartitionIndex,
    batch: Uint8Array,
    acks: number,
    expectedEnd?: Offset,
  ): Promise<Produced> {
    return new Promise((resolve, reject) => {
      const answered = (response: unknown): void => {
        const { topics } = response as ProduceResponse; // proof: the answer of that API
        const produced = topics[0]?.partitions[0];
        if (produced !== undefined) resolve(produced);
      };
      const run = (records: Uint8Array): void => {
        const request: ProduceRequest = {
          transactionalId: null,
          acks,
          timeoutMs: produceMsMax,
          topics: [{ name: "", topicId, partitions: [{ index, records }] }],
        };
        this.#shared.submit("Produce", request, { resolve: answered, reject }, expectedEnd);
      };
      const bytes = 2 * batch.byteLength + frameOverheadBytes;
      if (this.#parked.length === 0 && this.host.takes(bytes)) return run(batch);
      if (this.#parkedBytes + bytes > httpWaitingBytesMax) return reject(busy());
      const kept = new Uint8Array(batch); // a copy; `slice` of a Buffer would not be one
      this.#parked.push({ bytes, run: () => run(kept) });
      this.#parkedBytes += bytes;
      if (this.#parked.length === 1) this.host.waitForDisk(this);
    });
  }

  /** The disk takes bytes again. */
  resume(): void {
    for (;;) {
      const first = this.#parked[0];
      if (first === undefined) return;
      if (!this.host.takes(first.bytes)) return this.host.waitForDisk(this);
      this.#parked.shift();
      this.#parkedBytes -= first.bytes;
      first.run();
    }
  }

  /** Numbers one behind the other: records without a key go to one partition after the other. */
  turn(): number {
    this.#turn += 1;
    return this.#turn;
  }

  /** Nothing that was taken is without its answer. */
  get idle(): boolean {
    return this.inFlight === 0 && this.#parked.length === 0 && this.streams.size === 0;
  }

  answer(): void {}
  flush(): void {}
  close(): void {}

  /** Called about once a second: gives up streams whose client shows no sign of life. */
  sweep(now: number, idleMsMax: number): void {
    this.bodies.sweep(now);
    for (const stream of this.streams) {
      if (stream.lastActive !== null && now - stream.lastActive > idleMsMax) {
        this.host.refused("http stream idle", "http");
        stream.giveUp();
      }
    }
  }

  /** No more calls. */
  stop(): void {
    this.endWaits();
    this.#shared.leave();
  }
}
