// Serves proto/pyralog/v1/pyralog.proto over Connect, gRPC-Web and gRPC. The Connect library
// implements the protocols; this file limits a message before it is decoded.

import { hasCollidingStrings } from "../../../collisions/collisions.ts";
import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { Code, ConnectError, createConnectRouter, createContextValues } from "@connectrpc/connect";
import {
  encodeEnvelope,
  type UniversalHandler,
  type UniversalServerRequest,
  type UniversalServerResponse,
  universalServerResponseToFetch,
} from "@connectrpc/connect/protocol";
import { parseTimeout as parseConnectTimeout } from "@connectrpc/connect/protocol-connect";
import { parseTimeout as parseGrpcTimeout } from "@connectrpc/connect/protocol-grpc";
import { viewOf } from "../../../base/arrays.ts";
import {
  jsonDepthMax,
  rpcBytesMax,
  rpcElementsMax,
  rpcFieldsMax,
  rpcTopicsMax,
  streamBytes,
} from "../../../base/limits.ts";
import { PendingBody } from "../../gateway/bodies.ts";
import type { Session } from "../../gateway/session.ts";
import { countJsonValues, JsonScanner } from "../../../text/json_scanner.ts";
import { errorOf } from "./errors.ts";
import { ConsumeRequestSchema, ProduceRequestSchema, PyralogService } from "./pyralog.gen.ts";
import { clientKey, type RpcClient, service } from "./service.ts";

const timeoutParsers = [
  ["connect-timeout-ms", parseConnectTimeout],
  ["grpc-timeout", parseGrpcTimeout],
] as const;
const timerMsMax = 2 ** 31 - 1;
/** Estimated memory of a call in Connect, besides that of its HTTP request. */
const fetchCallBytes = 16 * 1024;

export class Rpc {
  readonly #handlers: ReadonlyMap<string, UniversalHandler>;

  /** Enable `grpc` only on a server that can send trailers. */
  constructor(grpc: boolean) {
    const router = createConnectRouter({
      grpc,
      readMaxBytes: rpcBytesMax,
      // Retaining unknown fields would allocate an object for each.
      binaryOptions: { readUnknownFields: false },
      // As in the HTTP API, a misspelled field is an error.
      jsonOptions: { ignoreUnknownFields: false },
    }).service(PyralogService, service);
    this.#handlers = new Map(router.handlers.map((handler) => [handler.requestPath, handler]));
  }

  /** Returns null for an unknown method. */
  call(
    request: UniversalServerRequest,
    client: RpcClient,
  ): Promise<UniversalServerResponse> | null {
    const handler = this.#handlers.get(new URL(request.url).pathname);
    if (handler === undefined) return null;
    const { body } = request;
    if (!isStream(body)) throw new Error("an RPC body must be a byte stream");
    removeLongTimeouts(request.header);
    client.session.continueTrace({ headers: request.header });
    const rendered: Uint8Array[] = [];
    const contextValues = createContextValues().set(clientKey, { ...client, rendered });
    return handler({
      ...request,
      contextValues,
      body: this.#readBounded(client.session, body, request.header, handler.method.input),
    }).then((response) =>
      response.body === undefined || handler.method.methodKind === "unary"
        ? response
        : { ...response, body: withRendered(response.body, rendered) },
    );
  }

  /** Like `call`, for the Fetch API. */
  async fetch(
    request: Request,
    session: Session,
    disableTimeout: () => void,
  ): Promise<Response | null> {
    session.reserve(fetchCallBytes);
    const { method, url, headers: header, signal } = request;
    // Connect's adapter does not cancel a body that is abandoned, and Bun would go on buffering it.
    const body = request.body ?? new Blob().stream();
    const call = { httpVersion: "", method, url, header, body, signal };
    const response = this.call(call, { session, disableTimeout });
    return response === null ? null : universalServerResponseToFetch(await response);
  }

  /** Yields the complete body after checking its size, nesting and element count. */
  async *#readBounded(
    session: Session,
    body: AsyncIterable<Uint8Array>,
    header: Headers,
    type: DescMessage,
  ): AsyncGenerator<Uint8Array> {
    const pending = new PendingBody(session);
    const chunks: Uint8Array[] = [];
    // A stream keeps its request, and only the estimate of a stream is charged for that long.
    const bytesMax = type === ConsumeRequestSchema ? streamBytes : rpcBytesMax;
    let length = 0;
    let isReading = true;
    const read = async (): Promise<Uint8Array> => {
      for await (const chunk of body) {
        if (!isReading) break;
        length += chunk.byteLength;
        if (length > bytesMax) throw limitExceeded(`${bytesMax} bytes`);
        pending.add(chunk.byteLength);
        chunks.push(chunk);
        await pending.pace();
      }
      return Buffer.concat(chunks.splice(0));
    };
    try {
      if (body instanceof ReadableStream) pending.addReader();
      const bytes = await pending.complete(read);
      checkLimits(bytes, header.get("content-type") ?? "", type);
      yield bytes;
    } catch (error) {
      throw errorOf(error);
    } finally {
      isReading = false;
      chunks.length = 0;
      pending.release();
    }
  }
}

/** A timer of over 24 days would fire at once, and Bun would write a warning between the log's lines. */
function removeLongTimeouts(header: Headers): void {
  for (const [name, parse] of timeoutParsers) {
    const { timeoutMs = 0 } = parse(header.get(name), Infinity);
    if (timeoutMs > timerMsMax) header.delete(name);
  }
}

/** Connect yields one envelope per message, and then possibly one with the status. */
async function* withRendered(envelopes: AsyncIterable<Uint8Array>, rendered: Uint8Array[]) {
  for await (const envelope of envelopes) {
    const message = rendered.shift();
    yield message === undefined ? envelope : encodeEnvelope(0, message);
  }
}

/** Some Connect adapters pass a parsed body. The ones used here never do. */
function isStream(body: UniversalServerRequest["body"]): body is AsyncIterable<Uint8Array> {
  return typeof body === "object" && body !== null && Symbol.asyncIterator in body;
}

function limitExceeded(limit: string): ConnectError {
  const message = `a message has more than ${limit}. Split it into several calls.`;
  return new ConnectError(message, Code.ResourceExhausted);
}

/** The flags and length that precede a message, except in a unary Connect call. */
const envelopeBytes = 5;

/** Throws a ConnectError if decoding the body as `type` would take too much time or memory. */
export function checkLimits(body: Uint8Array, contentType: string, type: DescMessage): void {
  // Connect ignores case.
  const media = contentType.toLowerCase();
  const isEnveloped = /^application\/(grpc|connect)/.test(media);
  const message = isEnveloped ? body.subarray(envelopeBytes) : body;
  // Connect would decode further envelopes before it rejects them.
  if (isEnveloped && message.length > 0 && viewOf(body).getUint32(1) !== message.length)
    throw new ConnectError("the body must be exactly one message.", Code.InvalidArgument);
  const isJson = media.includes("json");
  if (isJson && new JsonScanner().reset(message).measureDepth() > jsonDepthMax)
    throw new ConnectError("the JSON text is nested too deeply.", Code.InvalidArgument);
  if (isJson && hasCollidingStrings(message))
    throw new ConnectError("too many strings have the same hash.", Code.InvalidArgument);
  const fieldsMax = type === ProduceRequestSchema ? rpcFieldsMax : rpcTopicsMax;
  const { fields, elements } = isJson
    ? { fields: countJsonValues(message, fieldsMax), elements: bracesIn(message) }
    : countFields(message, type, fieldsMax);
  if (elements > rpcElementsMax) throw limitExceeded(`${rpcElementsMax} records and headers`);
  if (fields > fieldsMax) throw limitExceeded(`${fieldsMax} fields and list entries`);
}

function bracesIn(text: Uint8Array): number {
  let count = 0;
  for (const byte of text) if (byte === 0x7b) count += 1;
  return count;
}

/**
 * Counts up to just past `fieldsMax`. A field that is repeated is decoded each time, even if it is not
 * a list. Malformed input is rejected, because the decoder might accept what was not counted.
 */
function countFields(message: Uint8Array, type: DescMessage, fieldsMax: number) {
  const reader = new BinaryReader(message);
  const counts = { fields: 0, elements: 0 };
  const visit = (of: DescMessage, end: number): void => {
    while (reader.pos < end && counts.fields <= fieldsMax) {
      const [number, wireType] = reader.tag();
      const field = of.fields.find((each) => each.number === number);
      counts.fields += 1;
      if (field?.fieldKind === "list") counts.elements += 1;
      // The decoder would read it by its declared type, and so find fields that were not counted.
      if (field !== undefined && wireType !== wireTypeOf(field))
        throw new ConnectError(`${field.name} has the wrong wire type.`, Code.InvalidArgument);
      if (field?.message === undefined) reader.skip(wireType, number);
      else visit(field.message, reader.uint32() + reader.pos);
    }
  };
  try {
    visit(type, reader.len);
  } catch (error) {
    throw ConnectError.from(error, Code.InvalidArgument);
  }
  return counts;
}

/** The requests have no fixed-width or packed fields. */
function wireTypeOf({ message, scalar }: DescField): WireType {
  const hasLength =
    message !== undefined || scalar === ScalarType.STRING || scalar === ScalarType.BYTES;
  return hasLength ? WireType.LengthDelimited : WireType.Varint;
}
