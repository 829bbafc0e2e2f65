// RPC: the service of proto/pyralog/v1/pyralog.proto over Connect, gRPC-Web and gRPC. Connect's own
// library speaks the protocols; here a message is bounded before it becomes objects.

import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { Code, ConnectError, createConnectRouter, createContextValues } from "@connectrpc/connect";
import {
  type UniversalHandler,
  type UniversalServerRequest,
  type UniversalServerResponse,
  universalServerRequestFromFetch,
  universalServerResponseToFetch,
} from "@connectrpc/connect/protocol";
import { frameMsMax, jsonDepthMax, rpcBytesMax, rpcElementsMax } from "../../base/limits.ts";
import type { Bodies } from "../gateway/bodies.ts";
import type { Session } from "../gateway/session.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { JsonScanner } from "../../base/json_scanner.ts";
import { errorOf } from "./errors.ts";
import { PyralogService } from "./pyralog.gen.ts";
import { clientKey, type RpcClient, service } from "./service.ts";

export class Rpc {
  readonly #bodies: Bodies;
  readonly #handlers: ReadonlyMap<string, UniversalHandler>;

  /** `grpc`: only where the server can send trailers. */
  constructor(gateway: Gateway, grpc: boolean) {
    const router = createConnectRouter({
      grpc,
      readMaxBytes: rpcBytesMax,
      // Unknown fields would be kept, an object for each.
      binaryOptions: { readUnknownFields: false },
      // As everywhere over HTTP: a misspelt member is told, not passed over.
      jsonOptions: { ignoreUnknownFields: false },
    }).service(PyralogService, service);
    this.#handlers = new Map(router.handlers.map((handler) => [handler.requestPath, handler]));
    this.#bodies = gateway.bodies;
  }

  /** Null: there is no such method. */
  call(
    request: UniversalServerRequest,
    client: RpcClient,
  ): Promise<UniversalServerResponse> | null {
    const handler = this.#handlers.get(new URL(request.url).pathname);
    if (handler === undefined) return null;
    const { body } = request;
    if (!isStream(body)) throw new Error("a body of RPC is bytes");
    const contextValues = createContextValues().set(clientKey, client);
    return handler({ ...request, contextValues, body: this.#bounded(body, request.header) });
  }

  /** A request of `fetch` and its answer. `patient`: its client may be silent from now on. */
  async fetch(
    request: Request,
    session: Session,
    disableTimeout: () => void,
  ): Promise<Response | null> {
    const answer = this.call(universalServerRequestFromFetch(request, {}), {
      session,
      disableTimeout,
    });
    return answer === null ? null : universalServerResponseToFetch(await answer);
  }

  /** The body in one piece, once it is whole and known to become few enough objects. */
  async *#bounded(body: AsyncIterable<Uint8Array>, header: Headers): AsyncGenerator<Uint8Array> {
    const chunks: Uint8Array[] = [];
    const deadline = performance.now() + frameMsMax;
    let length = 0;
    try {
      for await (const chunk of body) {
        if (length + chunk.byteLength > rpcBytesMax) throw tooMuch(`${rpcBytesMax} bytes`);
        if (performance.now() > deadline)
          throw new ConnectError("the message came too slowly. Send it faster.", Code.Aborted);
        this.#bodies.reserve(chunk.byteLength);
        length += chunk.byteLength;
        chunks.push(chunk);
      }
      const whole = Buffer.concat(chunks);
      judge(whole, header.get("content-type") ?? "");
      yield whole;
    } catch (error) {
      throw errorOf(error);
    } finally {
      this.#bodies.release(length);
    }
  }
}

/** An adapter of a framework may have parsed it already; ours have not. */
function isStream(body: UniversalServerRequest["body"]): body is AsyncIterable<Uint8Array> {
  return typeof body === "object" && body !== null && Symbol.asyncIterator in body;
}

function tooMuch(than: string): ConnectError {
  const words = `a message has more than ${than}. Send the records in several calls.`;
  return new ConnectError(words, Code.ResourceExhausted);
}

/** Length and flags before a message, everywhere but in a unary call of Connect. */
const envelopeBytes = 5;

function judge(body: Uint8Array, media: string): void {
  const isEnveloped = media.startsWith("application/grpc") || media.includes("connect+");
  const message = isEnveloped ? body.subarray(envelopeBytes) : body;
  if (media.includes("json")) {
    if (new JsonScanner().reset(message).measureDepth() > jsonDepthMax)
      throw new ConnectError("the JSON text is nested too deep. Correct it.", Code.InvalidArgument);
    if (bracesIn(message) > rpcElementsMax) throw tooMuch(`${rpcElementsMax} records and headers`);
  } else if (elementsIn(message, 1) > rpcElementsMax) {
    throw tooMuch(`${rpcElementsMax} records and headers`);
  }
}

function bracesIn(text: Uint8Array): number {
  let count = 0;
  for (const byte of text) if (byte === 0x7b) count += 1;
  return count;
}

/** Number of the field with the records of a Produce, and with the headers of a record. */
const elementsField = 3;

/** Elements of this level and `levels` below it; the decoder tells what is wrong with broken bytes. */
function elementsIn(message: Uint8Array, levels: number): number {
  const reader = new BinaryReader(message);
  let count = 0;
  try {
    while (reader.pos < reader.len && count <= rpcElementsMax) {
      const [field, type] = reader.tag();
      if (field !== elementsField || type !== WireType.LengthDelimited) {
        reader.skip(type, field);
        continue;
      }
      const element = reader.bytes();
      count += 1 + (levels > 0 ? elementsIn(element, levels - 1) : 0);
    }
  } catch {
    return count;
  }
  return count;
}
