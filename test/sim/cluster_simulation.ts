// Several whole data nodes under clients, decided by one seed. What a node asks of others while a client
// waits (records, headers and sidecars of producers, lookups) meets any order, broken connections, late
// metadata, failing stores and power cuts, also where topics come and go. The protocol below has a
// simulator of its own: test/sim/replication.
//
// First everything fails, then nothing does: every batch is acknowledged in the end, and the log of
// each partition is what the truth says. What was deleted is on no disk.

import type { PartitionName } from "../../src/base/commands.ts";
import { type NodeId, nodeId, partitionIndex, topicId } from "../../src/base/ids.ts";
import type { Call } from "../../src/base/node_contract.ts";
import { Random } from "../../src/base/random.ts";
import {
  type Client,
  Committer,
  makeOffsetsTopic,
  partitions,
  Producer,
  Reader,
  type Servers,
  topic,
} from "./clients.ts";
import { ManyNodes, type OneOfMany } from "./many_nodes.ts";
import { PassingTopics } from "./passing_topics.ts";
import { Shuffled } from "./schedule.ts";
import { SessionReader } from "./session_reader.ts";
import { Truth, Violation } from "./truth.ts";
import { readWhole } from "./whole_log.ts";

export interface ClusterOutcome {
  readonly steps: number;
  readonly kills: number;
  readonly records: number;
}

const actionsPerRun = 6000;
const strategies = ["per_partition", "per_record_hybrid", "per_record_coordinator"] as const;
const kafka = { "offsets.topic.num.partitions": "2", "auto.create.topics.enable": "false" };
/** A sidecar every few batches. */
const sidecarEveryBytes = 500;
const brokenMsMax = 600;
const tickMs = 10;
const quietTicksMax = 3000;
/** What still moves, as leaderships and copies do, comes to rest. */
const restMs = 3000;

/** Where requests of one connection for one partition go, as long as one of them is not answered. */
interface Route {
  readonly node: OneOfMany;
  inFlight: number;
}

export class ClusterSimulation {
  readonly #random: Random;
  readonly #truth = new Truth(topic, partitions, { hasStaleLeaders: true });
  readonly #schedules = new Map<number, Shuffled>();
  readonly #cluster: ManyNodes;
  readonly #producers: readonly Producer[];
  readonly #committers: readonly Committer[];
  readonly #clients: readonly Client[];
  /** One for each node, which reads there whoever leads. */
  readonly #near = new Map<NodeId, SessionReader>();
  readonly #passing: PassingTopics;
  readonly #routes = new Map<string, Route>();
  /** Requests without an answer, in the order in which they were sent. */
  readonly #sent = new Map<Call, Route>();
  readonly #answers = new Map<Call, unknown>();
  /** What is broken, and when it is mended in the time of the cluster. */
  readonly #broken: { readonly until: number; readonly mend: () => void }[] = [];
  #steps = 0;
  #kills = 0;

  constructor(seed: number) {
    this.#random = new Random([seed, seed ^ 0x5bd1e995, 0x1b873593, 0xcc9e2d51], 1);
    this.#cluster = new ManyNodes(3 + this.#random.below(3), {
      kafka,
      strategy: this.#pick(strategies),
      schedule: (id) => {
        const schedule = new Shuffled(this.#random);
        this.#schedules.set(id, schedule);
        return schedule;
      },
    });
    this.#cluster.createTopic(topic, partitions);
    this.#cluster.settle();
    makeOffsetsTopic(this.#cluster.node(1));
    this.#cluster.autoSettle = false;
    for (const node of this.#cluster.nodes.values()) this.#hurry(node);
    const given = [this.#serversOf(topic), this.#truth, this.#random] as const;
    this.#producers = [true, true, true, false].map(
      (once, i) => new Producer(...given, 1 + i, once),
    );
    this.#committers = [new Committer(...given, 11), new Committer(...given, 12)];
    const readers = [new Reader(...given, 21), new Reader(...given, 22)];
    this.#clients = [...this.#producers, ...this.#committers, ...readers];
    for (const id of this.#cluster.nodes.keys())
      this.#near.set(id, new SessionReader(this.#only(id), this.#truth, this.#random, 30 + id));
    this.#passing = new PassingTopics(this.#cluster, this.#random, (of) => this.#serversOf(of));
  }

  get #everybody(): readonly Client[] {
    return [...this.#clients, ...this.#near.values(), ...this.#passing.clients];
  }

  run(): ClusterOutcome {
    for (let i = 0; i < actionsPerRun; i += 1) this.#act();
    const records = this.#finish();
    return { steps: this.#steps, kills: this.#kills, records };
  }

  /** As a client finds its way: mostly to the leader. */
  #serversOf(of: string): Servers {
    return this.#servers((partition) => {
      const leader = partition === null ? undefined : this.#leaderOf(of, partition);
      if (leader !== undefined && isOpen(leader) && this.#random.below(10) > 0) return leader;
      return this.#pick([...this.#cluster.nodes.values()].filter(isOpen));
    });
  }

  #only(id: NodeId): Servers {
    return this.#servers(() => this.#cluster.node(id));
  }

  /** A client asks no other node for a partition while an answer is due. */
  #servers(nodeFor: (partition: number | null) => OneOfMany): Servers {
    return {
      send: (name, version, request, connection, partition) => {
        const key = `${connection}/${partition}`;
        const known = this.#routes.get(key);
        const route =
          known !== undefined && known.inFlight > 0 && known.node.isUp
            ? known
            : { node: nodeFor(partition), inFlight: 0 };
        this.#routes.set(key, route);
        route.inFlight += 1;
        const call = route.node.send(name, version, request, connection);
        this.#sent.set(call, route);
        return call;
      },
    };
  }

  /** Undefined: there is no such topic. */
  #leaderOf(of: string, partition: number): OneOfMany | undefined {
    const { image } = this.#cluster;
    const slot = image.topicByName(of)?.slotOf(partitionIndex(partition));
    return slot === undefined ? undefined : this.#cluster.node(image.leaderOf(slot));
  }

  #pick<T>(of: readonly T[]): T {
    const picked = of[this.#random.below(of.length)];
    if (picked === undefined) throw new Error("there is something to pick from");
    return picked;
  }

  #hurry({ node }: OneOfMany): void {
    node.broker.partitions.producers.pace = { bytes: sidecarEveryBytes, times: 1 };
  }

  #act(): void {
    const chance = this.#random.below(1000);
    const node = this.#pick([...this.#cluster.nodes.values()]);
    if (chance < 8) this.#strike(node);
    else if (chance < 100) {
      if (node.isUp) this.#cluster.sync(node);
    } else if (chance < 200) this.#pass();
    else if (chance < 250) this.#cluster.decideNext();
    else if (chance < 400) {
      if ([...this.#cluster.nodes.values()].some(isOpen)) this.#pick(this.#clients).act();
    } else if (chance < 440) {
      if (isOpen(node)) this.#passing.act();
    } else if (chance < 470) {
      if (isOpen(node)) this.#near.get(node.settings.nodeId)?.act();
    } else
      for (const each of this.#cluster.nodes.values())
        if (each.isUp && each.step()) this.#steps += 1;
    this.#deliver();
  }

  #pass(): void {
    this.#cluster.tick(tickMs);
    for (const each of this.#broken.filter(({ until }) => until <= this.#cluster.now)) {
      this.#broken.splice(this.#broken.indexOf(each), 1);
      each.mend();
    }
  }

  #for(ms: number, mend: () => void): void {
    this.#broken.push({ until: this.#cluster.now + this.#random.below(ms), mend });
  }

  // ---- faults

  #strike(node: OneOfMany): void {
    const { nodeId: id } = node.settings;
    const other = this.#pick([...this.#cluster.nodes.keys()]);
    switch (this.#random.below(11)) {
      case 0:
        return this.#kill(node);
      case 1:
        return this.#fence(id);
      case 2:
        return this.#cut(id, other);
      case 3:
        return this.#transfer(id);
      case 4:
        this.#schedules.get(id)?.hold("control");
        return this.#for(brokenMsMax, () => this.#schedules.get(id)?.release());
      case 5:
        this.#schedules.get(id)?.hold(`peer ${other}`);
        return this.#for(brokenMsMax, () => this.#schedules.get(id)?.release());
      case 6:
        return this.#place();
      case 7:
        return this.#stripe(this.#pick(strategies));
      case 8:
        node.opens = false;
        return this.#for(brokenMsMax, () => {
          node.opens = true;
        });
      case 9:
        node.disk.full = true;
        return this.#for(brokenMsMax, () => {
          node.disk.full = false;
        });
      default:
        this.#cluster.decide({ kind: "drain", node: id });
        return this.#for(brokenMsMax, () => this.#cluster.decide({ kind: "undrain", node: id }));
    }
  }

  /** From the next epochs on copies lie elsewhere. */
  #stripe(value: (typeof strategies)[number]): void {
    const operation = { name: "pyralog.copyset.strategy", operation: "set", value } as const;
    const change = { resource: "topic", name: topic, replace: false } as const;
    const changes = [{ ...change, operations: [operation] }];
    this.#cluster.decide({ kind: "alter-configs", changes, validateOnly: false });
  }

  /** Its disk keeps what was durable and any prefix of the rest. */
  #kill(node: OneOfMany): void {
    const up = [...this.#cluster.nodes.values()].filter(({ isUp }) => isUp);
    if (!node.isUp || up.length === 1) return;
    const { nodeId: id } = node.settings;
    this.#kills += 1;
    this.#cluster.kill(id);
    const isOn = (call: Call): boolean => this.#sent.get(call)?.node === node;
    for (const client of this.#everybody) client.broken(isOn);
    this.#near.get(id)?.reconnect(this.#only(id));
    for (const [call, route] of this.#sent) if (route.node === node) this.#forget(call, route);
    for (const each of this.#cluster.nodes.keys()) this.#breakOff(id, each);
    if (this.#random.below(2) === 0) this.#for(brokenMsMax / 2, () => this.#fenceDead(id));
    this.#for(brokenMsMax * 2, () => this.#restart(node));
  }

  #restart(node: OneOfMany): void {
    this.#hurry(
      this.#cluster.restart(node.settings.nodeId, this.#pick(node.disk.ticketsBeyondDurable())),
    );
  }

  #fenceDead(id: number): void {
    if (!this.#cluster.node(id).isUp) this.#cluster.fence(id);
  }

  /** Nobody has heard of it for a while, and then somebody does. */
  #fence(id: number): void {
    this.#cluster.fence(id);
    this.#for(brokenMsMax, () => this.#unfence(id));
  }

  #unfence(id: number): void {
    const known = this.#cluster.image.nodeOf(nodeId(id));
    if (known === undefined || !this.#cluster.node(id).isUp) return;
    this.#cluster.decide({ kind: "unfence", node: nodeId(id), incarnation: known.incarnation });
  }

  #cut(a: number, b: number): void {
    this.#cluster.cut(a, b);
    this.#breakOff(a, b);
    this.#for(brokenMsMax, () => this.#cluster.heal());
  }

  #breakOff(a: number, b: number): void {
    if (a === b) return;
    this.#schedules.get(a)?.lose(`peer ${b}`);
    this.#schedules.get(b)?.lose(`peer ${a}`);
  }

  #partition(): PartitionName {
    const named = this.#cluster.image.topicByName(topic);
    if (named === undefined) throw new Error("the topic exists");
    return { topic: named.id, partition: partitionIndex(this.#random.below(partitions)) };
  }

  #transfer(leader: number): void {
    this.#cluster.decide({
      kind: "transfer",
      partitions: [{ ...this.#partition(), leader: nodeId(leader) }],
    });
  }

  #place(): void {
    const all = [...this.#cluster.nodes.keys()];
    const first = this.#random.below(all.length);
    const nodes = [0, 1, 2].map((i) => all[(first + i) % all.length] ?? 1);
    this.#cluster.decide({ kind: "place", partitions: [{ ...this.#partition(), nodes }] });
  }

  // ---- answers, and the end

  /** Answers of a connection leave in the order of its requests. */
  #deliver(): void {
    for (const node of this.#cluster.nodes.values()) {
      for (const { call, response } of node.answers.splice(0)) this.#answers.set(call, response);
      const [first] = node.closed;
      if (first !== undefined)
        throw new Violation(`connection ${first.connection} was closed: ${first.reason}`);
    }
    const late = new Set<string>();
    for (const [call, route] of this.#sent) {
      const line = `${route.node.settings.life} ${call.connection}`;
      if (late.has(line)) continue;
      if (!this.#answers.has(call)) late.add(line);
      else {
        const response = this.#answers.get(call);
        this.#forget(call, route);
        this.#everybody.some((client) => client.take(call, response));
      }
    }
  }

  #forget(call: Call, route: Route): void {
    this.#answers.delete(call);
    this.#sent.delete(call);
    route.inFlight -= 1;
  }

  /** No more faults: everybody gets what is due to them, then the whole log is read. */
  #finish(): number {
    for (const { mend } of this.#broken.splice(0)) mend();
    for (const id of this.#cluster.nodes.keys()) this.#unfence(id);
    this.#cluster.autoSettle = true;
    this.#until("a node is never registered", () =>
      [...this.#cluster.nodes.values()].every(isOpen),
    );
    const passing = this.#passing.living;
    const producers = [...this.#producers, ...passing.map(({ producer }) => producer)];
    this.#until("a producer is never acknowledged", () => {
      for (const producer of producers) producer.repeat();
      return producers.every(({ owes }) => owes === 0);
    });
    this.#until("a reader is not told of all records of a copy", () => {
      for (const reader of this.#near.values()) reader.act();
      return [...this.#near].every(([id, { behind }]) => !behind.some((at) => this.#keeps(id, at)));
    });
    this.#until("a request is never answered", () =>
      this.#everybody.every(({ inFlight }) => inFlight === 0),
    );
    this.#cluster.tick(restMs);
    this.#truth.quiet();
    this.#readCommits();
    this.#findLeftovers();
    let records = 0;
    for (const { truth } of [...passing, { truth: this.#truth }]) records += this.#readAll(truth);
    return records;
  }

  #readAll(truth: Truth): number {
    let records = 0;
    for (let partition = 0; partition < partitions; partition += 1) {
      const leader = this.#leaderOf(truth.topic, partition);
      if (leader === undefined) throw new Error("the topic exists");
      records += readWhole(leader, truth, partition);
    }
    return records;
  }

  /** The node has copies of this partition of the topic that stays. */
  #keeps(id: NodeId, partition: number): boolean {
    const slot = this.#cluster.image.topicByName(topic)?.slotOf(partitionIndex(partition));
    return (
      slot !== undefined && this.#cluster.node(id).node.broker.partitions.isStored(slot) === true
    );
  }

  #findLeftovers(): void {
    for (const { disk, settings } of this.#cluster.nodes.values())
      for (const key of disk.keys)
        if (this.#cluster.image.topicById(topicId(key.split("/")[0] ?? "")) === undefined)
          throw new Violation(`node ${settings.nodeId} keeps ${key}, whose topic was deleted`);
  }

  /** Of all nodes, as only one of them knows. */
  #readCommits(): void {
    for (const committer of this.#committers)
      for (let partition = 0; partition < partitions; partition += 1) {
        const { answered } = committer;
        this.#until("nobody tells what a group has committed", () => {
          if (committer.inFlight === 0) committer.fetch(partition);
          return committer.answered > answered;
        });
      }
  }

  #until(otherwise: string, isDone: () => boolean): void {
    for (let i = 0; !isDone(); i += 1) {
      if (i === quietTicksMax) throw new Violation(otherwise);
      this.#cluster.tick(tickMs);
      this.#deliver();
    }
  }
}

/** A process lets clients in once it has heard that it is registered. */
function isOpen({ isUp, node, settings }: OneOfMany): boolean {
  return isUp && node.broker.image.nodeOf(settings.nodeId)?.life === settings.life;
}
