// Checks one connection. Each request must get a response, in order, that decodes in the requested
// version and has only known error codes. The node may close the connection only after a malformed
// request or a Produce with acks=0.

import type { FieldSpec } from "../../proto/schema.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { requestBytesMax } from "../../src/limits/limits.ts";
import type { AnyApi } from "../../src/wire/apis.ts";
import { decodeRequest, decodeResponse } from "../../src/wire/codec.ts";
import { decodeRequestHeader, decodeResponseHeader } from "../../src/wire/frame.ts";
import { elementOf, fixedBytes, isPresent, membersOf } from "../../src/wire/layout.ts";
import { isRejected } from "../../src/wire/rejection.ts";
import type { Vocabulary } from "./vocabulary.ts";

export class Finding extends Error {
  override readonly name = "Finding";
}

/** The parts of a request that determine its response. */
interface SentRequest {
  readonly api: AnyApi;
  readonly version: number;
  readonly correlationId: number;
  readonly isOneWay: boolean;
}

const knownCodes = new Set<number>(Object.values(ErrorCode));
knownCodes.delete(ErrorCode.UNKNOWN_SERVER_ERROR);

const produceKey = 0;
const apiVersionsKey = 18;

/** Counts the array elements and string bytes of a decoded request. */
function sizesOf(field: FieldSpec, version: number, value: unknown): number {
  if (value === null || fixedBytes(field) > 0) return 0;
  if (typeof value === "string") return value.length;
  if (field.kind === "array") {
    const elements = value as readonly unknown[]; // proof: decoded with this schema
    const element = elementOf(field);
    let sum = elements.length;
    for (const one of elements) sum += sizesOf(element, version, one);
    return sum;
  }
  if (field.kind !== "struct") return 0;
  const struct = value as Readonly<Record<string, unknown>>; // proof: decoded with this schema
  let sum = 0;
  for (const [name, member] of membersOf(field)) {
    if (isPresent(member, version)) sum += sizesOf(member, version, struct[name]);
  }
  return sum;
}

export class ResponseChecker {
  readonly #vocabulary: Vocabulary;
  /** The incomplete frame in each direction. */
  #sent = new Uint8Array(0);
  #received = new Uint8Array(0);
  readonly #inFlight: SentRequest[] = [];
  /** Set after an invalid length, an unknown API key or an undecodable request. */
  #mustClose = false;
  responses = 0;
  errors = 0;

  constructor(vocabulary: Vocabulary) {
    this.#vocabulary = vocabulary;
  }

  /** True if no response or disconnect is outstanding. */
  get isIdle(): boolean {
    return !this.#mustClose && this.#inFlight.every((pendingRequest) => pendingRequest.isOneWay);
  }
  /** Bytes sent of an incomplete frame. */
  get partialBytes(): number {
    return this.#sent.length;
  }
  /** The API of the oldest request without a response. */
  get oldestInFlight(): string {
    return this.#inFlight.find((pendingRequest) => !pendingRequest.isOneWay)?.api.name ?? "nothing";
  }

  onSend(chunk: Uint8Array): void {
    const bytes = this.#sent.length === 0 ? chunk : Buffer.concat([this.#sent, chunk]);
    let at = 0;
    while (!this.#mustClose && bytes.length - at >= 4) {
      const length = new DataView(bytes.buffer, bytes.byteOffset + at, 4).getInt32(0);
      if (length <= 0 || length > requestBytesMax) {
        this.#mustClose = true;
      } else {
        if (bytes.length - at < 4 + length) break;
        this.#trackRequest(bytes.subarray(at + 4, at + 4 + length));
        at += 4 + length;
      }
    }
    this.#sent = bytes.slice(at);
  }

  #trackRequest(frame: Uint8Array): void {
    const header = decodeRequestHeader(frame, 0, frame.length);
    if (isRejected(header) || header.api === null) {
      this.#mustClose = true;
      return;
    }
    const { api, apiVersion, correlationId, versionKnown, bodyStart } = header;
    const future = api.key === apiVersionsKey && apiVersion > api.versions[1];
    if (!versionKnown && !future) {
      this.#mustClose = true;
      return;
    }
    if (!versionKnown) {
      this.#inFlight.push({ api, version: 0, correlationId, isOneWay: false });
      return;
    }
    const request = decodeRequest(api, apiVersion, frame, bodyStart, frame.length);
    if (isRejected(request)) {
      this.#mustClose = true;
      return;
    }
    if (sizesOf(api.request.root.spec, apiVersion, request) > frame.length) {
      throw new Finding(`${api.name} v${apiVersion}: more elements and text than bytes`);
    }
    // proof: the API key is Produce
    const isOneWay = api.key === produceKey && (request as { readonly acks?: unknown }).acks === 0;
    this.#inFlight.push({ api, version: apiVersion, correlationId, isOneWay });
  }

  onReceive(chunk: Uint8Array): void {
    if (chunk.length === 0) return;
    const bytes = this.#received.length === 0 ? chunk : Buffer.concat([this.#received, chunk]);
    let at = 0;
    while (bytes.length - at >= 4) {
      const length = new DataView(bytes.buffer, bytes.byteOffset + at, 4).getInt32(0);
      if (length < 4) throw new Finding(`a response of ${length} bytes`);
      if (bytes.length - at < 4 + length) break;
      this.#checkResponse(bytes.subarray(at + 4, at + 4 + length));
      at += 4 + length;
    }
    this.#received = bytes.slice(at);
  }

  /** A Produce with acks=0 has no response. */
  #skipOneWay(): void {
    while (this.#inFlight[0]?.isOneWay === true) this.#inFlight.shift();
  }

  #checkResponse(frame: Uint8Array): void {
    this.#skipOneWay();
    const pendingRequest = this.#inFlight.shift();
    if (pendingRequest === undefined) throw new Finding("unsolicited response");
    const { api, version } = pendingRequest;
    const name = `${api.name} v${version}`;
    const header = decodeResponseHeader(api, version, frame, 0, frame.length);
    if (isRejected(header)) throw new Finding(`${name}: the response header does not decode`);
    if (header.correlationId !== pendingRequest.correlationId) {
      throw new Finding(`${name}: wrong correlation id`);
    }
    const response = decodeResponse(api, version, frame, header.bodyStart, frame.length);
    if (isRejected(response)) throw new Finding(`${name}: the response does not decode`);
    this.responses += 1;
    if (this.#checkErrorCodes(api.response.root.spec, version, response, name)) this.errors += 1;
    this.#vocabulary.learn(api.response.root.spec, version, response, "");
  }

  /** Throws on an unknown error code. Returns true if any code is not NONE. */
  #checkErrorCodes(field: FieldSpec, version: number, value: unknown, name: string): boolean {
    let found = false;
    if (value === null) return false;
    if (field.kind === "array") {
      const element = elementOf(field);
      if (element.kind !== "struct") return false;
      const elements = value as readonly unknown[]; // proof: decoded with this schema
      for (const each of elements)
        found = this.#checkErrorCodes(element, version, each, name) || found;
      return found;
    }
    if (field.kind !== "struct") return false;
    const struct = value as Readonly<Record<string, unknown>>; // proof: decoded with this schema
    for (const [member, spec] of membersOf(field)) {
      if (!isPresent(spec, version)) continue;
      if (member === "errorCode") {
        const code = Number(struct[member]);
        if (!knownCodes.has(code)) throw new Finding(`${name}: error code ${code}`);
        found ||= code !== ErrorCode.NONE;
      } else if (spec.kind === "struct" || spec.kind === "array") {
        found = this.#checkErrorCodes(spec, version, struct[member], name) || found;
      }
    }
    return found;
  }

  /** Checks that the node had a reason to close the connection. */
  onClose(slow: boolean): void {
    // A slow reader loses its unread output when the connection closes.
    if (this.#received.length > 0 && !slow) throw new Finding("closed in the middle of a response");
    const hasOneWay = this.#inFlight.some((pendingRequest) => pendingRequest.isOneWay);
    if (!this.#mustClose && !hasOneWay)
      throw new Finding("closed although every request was valid");
  }
}
