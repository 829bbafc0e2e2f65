// The client side of one sequence against one server. Requests are encoded from the message tables,
// which is safe here: Apache Kafka decodes the same bytes, so a wrong table cannot go unnoticed.

import { BodyWriter, Connection, ConnectionLost } from "../../harness/kafka/connection.ts";
import type { FieldSpec, RequestOf, ResponseOf } from "../../../proto/schema.ts";
import { type AnyApi, type ApiName, apis } from "../../../src/wire/apis.ts";
import { decodeResponse, encodeRequest } from "../../../src/wire/codec.ts";
import {
  defaultOf,
  elementOf,
  isPresent,
  isNullable,
  membersOf,
} from "../../../src/wire/layout.ts";
import { DecodeRejection } from "../../../src/wire/rejection.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { login, type User } from "../../harness/servers/secured.ts";

/** A message without brands in which every field is optional. */
type Loose<T> = T extends number
  ? number
  : T extends string
    ? string
    : T extends Uint8Array
      ? T
      : T extends readonly (infer E)[]
        ? readonly Loose<E>[]
        : { readonly [K in keyof T]?: Loose<T[K]> | undefined };

export type Request<A extends ApiName> = Loose<RequestOf<(typeof apis)[A]>>;
export type Response<A extends ApiName> = ResponseOf<(typeof apis)[A]>;

export interface Exchange {
  readonly api: ApiName;
  readonly version: number;
  /** The decoded response, or a string that says why there is none. */
  response: unknown;
}

export interface Target {
  readonly name: "kafka" | "pyralog";
  readonly address: string;
  /** Logs in on every connection. */
  readonly user?: User;
  /** A second listener, which requires SCRAM-SHA-256. */
  readonly saslAddress?: string;
}

/** Only a request that hangs reaches it. Commands use longer server-side timeouts. */
const responseTimeoutMs = 20_000;

/** Fills in defaults and drops the fields that `version` lacks. */
export function complete(field: FieldSpec, version: number, value: unknown): unknown {
  if (value === undefined || !isPresent(field, version)) return defaultOf(field);
  if (value === null) return isNullable(field, version) ? null : defaultOf(field);
  if (Array.isArray(value)) return value.map((each) => complete(elementOf(field), version, each));
  if (field.kind !== "struct") return value;
  return Object.fromEntries(
    membersOf(field).map(([name, of]) => [name, complete(of, version, Reflect.get(value, name))]),
  );
}

/** Polls until `isDone` returns true. */
export async function poll(what: string, isDone: () => Promise<boolean>): Promise<void> {
  const deadline = performance.now() + 3 * responseTimeoutMs;
  for (let delayMs = 2; !(await isDone()); delayMs = Math.min(2 * delayMs, 200)) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}`);
    await Bun.sleep(delayMs);
  }
}

export class Session {
  readonly target: Target;
  /** Unique to the sequence and equal on both servers. Topic and group names start with it. */
  readonly prefix: string;
  /** Unix ms, equal on both servers. */
  readonly startMs: number;
  /** The exchanges that have not been compared yet, in the order in which they were sent. */
  readonly exchanges: Exchange[] = [];
  readonly #idle: Connection[] = [];
  readonly #states = new Map<unknown, unknown>();

  constructor(target: Target, prefix = "", startMs = 0) {
    this.target = target;
    this.prefix = prefix;
    this.startMs = startMs;
  }

  /** Returns this session's instance of a class in which a family keeps server-assigned IDs. */
  state<T>(type: new () => T): T {
    if (!this.#states.has(type)) this.#states.set(type, new type());
    return this.#states.get(type) as T; // proof: keyed by its constructor
  }

  /**
   * Sends a request and records the exchange for comparison. Returns null if the server closed the
   * connection or did not respond. Concurrent requests use separate connections.
   */
  async send<A extends ApiName>(
    api: A,
    version: number,
    request: Request<A>,
  ): Promise<Response<A> | null> {
    const exchange: Exchange = { api, version, response: "pending" };
    this.exchanges.push(exchange);
    const response = await this.#roundTrip(api, version, request);
    exchange.response = response;
    return typeof response === "string" ? null : response;
  }

  /** Sends a request whose response is not compared. Throws if there is no response. */
  async query<A extends ApiName>(
    api: A,
    version: number,
    request: Request<A>,
  ): Promise<Response<A>> {
    const response = await this.#roundTrip(api, version, request);
    if (typeof response === "string") throw new Error(`${this.target.name}, ${api}: ${response}`);
    return response;
  }

  close(): void {
    for (const connection of this.#idle.splice(0)) connection.close();
  }

  async #connect(): Promise<Connection> {
    const connection = await Connection.open(this.target.address);
    if (this.target.user !== undefined) await login(connection, this.target.user);
    return connection;
  }

  async #roundTrip<A extends ApiName>(
    name: A,
    version: number,
    request: Request<A>,
  ): Promise<Response<A> | string> {
    const api: AnyApi = apis[name];
    const writer = new Writer();
    encodeRequest(api, version, writer, Object(complete(api.request.root.spec, version, request)));
    const body = new BodyWriter().raw(writer.written());
    const connection = this.#idle.pop() ?? (await this.#connect());
    let failure = "connection closed";
    const timer = setTimeout(() => {
      failure = "no response";
      connection.close();
    }, responseTimeoutMs);
    try {
      const reader = await (version >= api.flexible
        ? connection.requestFlexible(api.key, version, body)
        : connection.request(api.key, version, body));
      this.#idle.push(connection);
      const bytes = reader.take(reader.remaining);
      const response = decodeResponse(api, version, bytes, 0, bytes.length);
      if (response instanceof DecodeRejection) return `malformed: ${JSON.stringify(response)}`;
      return response as Response<A>; // proof: decoded with the table of this API
    } catch (error) {
      if (error instanceof ConnectionLost) return failure;
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }
}
