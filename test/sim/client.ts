// A Kafka client for workloads. Requests and responses pass through the production codecs and the
// simulated network. The client has no timeout, so a request that gets no response fails the run.

import type { FieldSpec, RequestOf, ResponseOf } from "../../proto/schema.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { partitionIndex } from "../../src/base/ids.ts";
import { anonymous } from "../../src/base/principals.ts";
import type { Call } from "../../src/contracts/host/node_contract.ts";
import type { ClusterImage } from "../../src/core/metadata/metadata.ts";
import type { Reservation } from "../../src/limits/budget.ts";
import { ownerOf } from "../../src/limits/memory_plan.ts";
import type { WriteTurn } from "../../src/server/admission/write_queue.ts";
import { peerApis as apis } from "../../src/server/requests/request.ts";
import type { AnyApi } from "../../src/wire/apis.ts";
import { decodeMessage, encodeMessage } from "../../src/wire/codec.ts";
import { type AnyMessage, defaultOf } from "../../src/wire/layout.ts";
import { Writer } from "../../src/wire/writer.ts";
import type { Pipe } from "./network.ts";
import type { ClientConnection, DataThread } from "./node/data_thread.ts";
import type { SimNode } from "./node/node.ts";
import type { Scenario, Task } from "./scenario.ts";
import { fail } from "./violation.ts";

/** A message with optional fields and plain numbers. Omitted fields get their protocol defaults. */
type Draft<T> = T extends number
  ? number
  : T extends string | boolean | null | Uint8Array
    ? T
    : T extends readonly (infer Element)[]
      ? readonly Draft<Element>[]
      : { readonly [K in keyof T]?: Draft<T[K]> };

type ApiName = keyof typeof apis;
type Request<Name extends ApiName> = Draft<RequestOf<(typeof apis)[Name]>>;
/** Null if the connection failed, in which case the request may or may not have taken effect. */
type Response<Name extends ApiName> = ResponseOf<(typeof apis)[Name]> | null;

const clientAddress = 0;

const retriableErrors: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.OFFSET_NOT_AVAILABLE,
  ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
]);

/** False after a disconnect or a retriable or `expected` error. Any other error is a violation. */
export function isOk(
  result: { readonly errorCode: number } | null | undefined,
  ...expected: readonly number[]
): boolean {
  if (!result) return false;
  const { errorCode } = result;
  if (errorCode === ErrorCode.NONE) return true;
  if (retriableErrors.has(errorCode) || expected.includes(errorCode)) return false;
  return fail(`unexpected error: ${describe(result)}`);
}

export class Client {
  readonly #scenario: Scenario;
  readonly #connections = new Map<DataThread, Connection>();
  readonly #principal: string;

  constructor(scenario: Scenario) {
    this.#scenario = scenario;
    const { principals } = scenario.parameters;
    this.#principal =
      principals === 1 || scenario.isOverloaded
        ? anonymous
        : `User:${scenario.count("clients") % principals}`;
  }

  /** Sends a request without waiting. Responses from one node arrive in request order. */
  send<Name extends ApiName>(
    node: SimNode,
    name: Name,
    version: number,
    request: Request<Name>,
    done: (response: Response<Name>) => void,
  ): void {
    const { cluster, trace } = this.#scenario;
    const server = node.process?.data;
    if (server?.isReady !== true) return cluster.clock.schedule(0, () => done(null));
    const connection = this.#connections.get(server) ?? new Connection(server, this.#principal);
    this.#connections.set(server, connection);
    connection.holdsEveryRequest = this.#scenario.isOverloaded;
    const id = this.#scenario.count("requests");
    trace?.(`request ${id} to node ${node.id}: ${name} ${describe(request)}`);
    connection.send(name, version, request, (response) => {
      trace?.(`response ${id} from node ${node.id}: ${name} ${describe(response)}`);
      done(response as Response<Name>);
    });
  }

  *request<Name extends ApiName>(
    node: SimNode,
    name: Name,
    version: number,
    request: Request<Name>,
  ): Task<Response<Name>> {
    let result: Response<Name> = null;
    yield (resume) =>
      this.send(node, name, version, request, (response) => {
        result = response;
        resume();
      });
    return result;
  }

  /** Avoids nodes that are cut off, and all faulty nodes while it finishes its work. */
  anyNode(): SimNode {
    const { random, cluster, isActive, faultyNodes } = this.#scenario;
    return random.pick(
      cluster.nodes.filter((node) =>
        isActive ? faultyNodes.get(node) !== "oneWay" : !faultyNodes.has(node),
      ),
    );
  }

  /** Usually the leader. During faults it can be a deposed leader or any node, like a stale cache. */
  guessLeader(topic: string, partition: number): SimNode {
    const { cluster, random, isActive } = this.#scenario;
    const isLeaderIn = (image: ClusterImage | undefined, node: SimNode): boolean => {
      const slot = image?.topicByName(topic)?.slotOf(partitionIndex(partition));
      return slot !== undefined && image?.leaderOf(slot) === node.id;
    };
    const leaders = cluster.nodes.filter(
      (node) =>
        isLeaderIn(cluster.image, node) || (isActive && isLeaderIn(node.process?.data.image, node)),
    );
    return leaders.length === 0 || (isActive && random.chance(100))
      ? this.anyNode()
      : random.pick(leaders);
  }

  /**
   * Call before a request. The result says whether the node has led the partition since then. A follower
   * lags (KIP-392), and a deposed leader serves reads until it learns of its successor.
   */
  watchLeader(node: SimNode, topic: string, partition: number): () => boolean {
    const { cluster } = this.#scenario;
    const sinceIn = (image: ClusterImage | undefined): number | null => {
      const slot = image?.topicByName(topic)?.slotOf(partitionIndex(partition));
      return slot !== undefined && image?.leaderOf(slot) === node.id
        ? image.leaderSinceOf(slot)
        : null;
    };
    const since = sinceIn(node.process?.data.image);
    return () => cluster.nodes.length === 1 || (since !== null && since === sinceIn(cluster.image));
  }

  /** Retries FindCoordinator until it succeeds. `keyType` is 0 for a group. */
  *findCoordinator(key: string, keyType = 0): Task<SimNode> {
    for (;;) {
      const response = yield* this.request(this.anyNode(), "FindCoordinator", 3, { key, keyType });
      if (response && isOk(response)) return this.#scenario.cluster.node(response.nodeId);
      yield* this.#scenario.think();
    }
  }
}

interface Exchange {
  readonly api: AnyApi;
  readonly call: Call;
  readonly done: (response: unknown) => void;
  /** The request's memory. */
  reservation: Reservation | null;
  response: Uint8Array | null;
}

/**
 * Both ends of a connection. Like the Kafka listener, the server's end reserves memory before it reads
 * a request, waits for the write window, and is charged for a response until the client has it.
 */
export class Connection implements ClientConnection {
  readonly owner: string;
  /** Otherwise only Produce keeps its memory, as if all other requests were too small to be charged. */
  holdsEveryRequest = false;
  hasProduced = false;
  readonly #principal: string;
  readonly #server: DataThread;
  readonly #id: number;
  readonly #toServer: Pipe;
  readonly #toClient: Pipe;
  /** Requests whose responses the server has not sent yet, in order. */
  readonly #pending: Exchange[] = [];
  /** Requests that have reached the server. The first one waits for memory, or for `#turn`. */
  readonly #unread: { readonly exchange: Exchange; readonly bytes: Uint8Array }[] = [];
  #turn: WriteTurn | null = null;

  constructor(server: DataThread, principal = anonymous) {
    this.#principal = principal;
    this.owner = ownerOf({ principal, clientAddress: "127.0.0.1" });
    const { cluster, id } = server.machine;
    this.#server = server;
    this.#id = server.connections.push(this);
    this.#toServer = cluster.network.openPipe(clientAddress, id);
    this.#toClient = cluster.network.openPipe(id, clientAddress);
  }

  send(name: ApiName, version: number, request: unknown, done: Exchange["done"]): void {
    const api: AnyApi = apis[name];
    const server = this.#server;
    const bytes = encode(api.request, version, withDefaults(api.request.root.spec, request));
    const decoded = decodeMessage(api.request, version, bytes);
    const call = {
      ...server.createCall(name, version, decoded, this.#id),
      principal: this.#principal,
    };
    const exchange = { api, call, done, reservation: null, response: null };
    this.#pending.push(exchange);
    const arrive = (): void => {
      this.#unread.push({ exchange, bytes });
      if (this.#unread.length === 1) this.#read();
    };
    this.#toServer.send(() => server.loop.run(arrive), bytes.byteLength);
  }

  #read(): void {
    const server = this.#server;
    const resume = (): void => server.loop.schedule(0, () => this.#read());
    for (let next = this.#unread[0]; next !== undefined; next = this.#unread[0]) {
      if (server.isFinishing) return;
      const { exchange, bytes } = next;
      exchange.reservation ??= server.node.broker.budgets.requests.reserve(
        this.owner,
        1 + bytes.byteLength,
        resume,
      );
      if (!exchange.reservation.isGranted) return;
      if (exchange.api === apis.Produce && this.#turn === null) {
        this.#turn = server.writes.enter(this.owner, this.#id, bytes.byteLength, resume);
        if (this.#turn !== null) return server.writes.grant();
      }
      if (this.#turn?.isGranted === false) return;
      this.#turn?.end();
      this.#turn = null;
      this.#unread.shift();
      this.hasProduced ||= exchange.api === apis.Produce;
      server.machine.countReceived("client", bytes);
      Object.assign(exchange.call, { reservation: exchange.reservation });
      if (exchange.api !== apis.Produce && !this.holdsEveryRequest) exchange.reservation.release();
      server.step({ kind: "request", call: exchange.call });
      // Production reuses its receive buffer.
      bytes.fill(0xdb);
    }
  }

  respond(call: Call, response: unknown): void {
    const exchange = this.#pending.find((each) => each.call.order === call.order);
    if (exchange?.response !== null)
      fail(`a request with API key ${call.apiKey} got two responses`);
    exchange.response = encode(exchange.api.response, call.version, response);
    exchange.reservation?.release();
    const { responses } = this.#server.node.broker.budgets;
    responses.charge(this.owner, exchange.response.byteLength);
    for (let next = this.#pending[0]; next?.response; next = this.#pending[0]) {
      const {
        api,
        done,
        response: bytes,
        call: { version },
      } = next;
      this.#pending.shift();
      this.#server.machine.countSent("client", bytes);
      this.#toClient.send(() => {
        responses.charge(this.owner, -bytes.byteLength);
        done(decodeMessage(api.response, version, bytes));
      }, bytes.byteLength);
    }
  }

  get isWaiting(): boolean {
    return this.#pending.length > 0;
  }

  get isWriting(): boolean {
    return this.#pending.some(
      ({ api, call, response }) => api === apis.Produce && "reservation" in call && !response,
    );
  }

  reopen(): void {
    this.#read();
  }

  onServerExit(): void {
    for (const { done } of this.#pending.splice(0)) this.#toClient.send(() => done(null), 0);
  }
}

const writer = new Writer();

function encode(message: AnyMessage, version: number, value: unknown): Uint8Array {
  writer.reset();
  encodeMessage(message, version, writer, value as Record<string, unknown>);
  return writer.bytes.slice(0, writer.position);
}

function withDefaults(spec: FieldSpec, value: unknown): unknown {
  const { of: element, fields } = spec;
  if (value === undefined) return defaultOf(spec);
  if (element !== null && Array.isArray(value))
    return value.map((each) => withDefaults(element, each));
  if (fields === null || value === null) return value;
  const struct: Record<string, unknown> = {};
  for (const name in fields)
    struct[name] = withDefaults(
      fields[name] as FieldSpec,
      (value as Record<string, unknown>)[name],
    );
  return struct;
}

function describe(message: unknown): string {
  return JSON.stringify(message, (_, value) =>
    value instanceof Uint8Array ? `${value.byteLength} bytes` : value,
  );
}
