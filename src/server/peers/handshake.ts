// Mutual authentication of two nodes. It takes four messages of at most 256 bytes, and the secret
// is never sent.
//
//   client -> hello      identity, channel and a 32-byte nonce
//   server -> challenge  a 32-byte nonce
//   client -> proof      HMAC-SHA256 of both messages, one for each of its secrets
//   server -> welcome    identity and the server's HMAC; or `rejected` with a reason
//
// The client proves itself first, so merely connecting yields nothing for guessing the secret
// offline. Without a secret the key is empty, and both ends must be on loopback or on a trusted
// network.
//
// With TLS, the HMACs also cover a value that is unique to the TLS session. The holder of another
// certificate from the same CA therefore cannot relay the handshake and read the traffic.
//
// A hash of `cluster.name` takes the place of eight bytes of the hello's nonce (ADR 321). A node that does
// not compare names sees only a nonce, and its own hello looks like that of a node without a name.

import { createHash, createHmac, timingSafeEqual } from "node:crypto";
import { viewOf } from "../../base/arrays.ts";
import { type NodeId, nodeId } from "../../base/ids.ts";
import { clusterSecretsMax } from "../../limits/limits.ts";

const channels = ["control", "data", "request"] as const;
export type Channel = (typeof channels)[number];

/** The channel that a hello message requests. */
export function channelOf(hello: Uint8Array): Channel | undefined {
  return channels[hello[6] ?? -1];
}

/** The identity that a node presents in the handshake. */
export interface Identity {
  readonly node: NodeId;
  /** 22 characters. A node with a wiped disk has a new disk ID. */
  readonly disk: string;
  /** 22 characters; null while the node belongs to no cluster. */
  readonly cluster: string | null;
  /** The highest feature level that this executable supports, and the level that its peers must support. */
  readonly featureLevelMax: number;
  readonly featureLevel: number;
}

export interface ClusterName {
  readonly text: string;
  /** The node's data directory belongs to no cluster yet. Two members do not compare their names. */
  readonly isJoining: boolean;
}

export interface HandshakeKeys {
  readonly name?: ClusterName | undefined;
  readonly secrets: readonly string[];
  /** Identifies the TLS session. Empty without TLS. */
  readonly binding: Uint8Array;
}

export const rejectionReasons = [
  "version",
  "channel",
  "secret",
  "self",
  "node-id-in-use",
  "cluster",
  "feature-level",
  "cluster-name",
] as const;
export type RejectionReason = (typeof rejectionReasons)[number];

/** The advice that is logged with each rejection. */
export const remedies: Readonly<Record<RejectionReason, string>> = {
  version: "run compatible Pyralog versions on both nodes",
  channel: "the peer port and the replication port are mixed up; check server.peer_addr",
  secret: "set the same cluster.secret on both nodes, or else security.trusted_network on both",
  self: "the address is this node's own",
  "node-id-in-use":
    "two nodes have the same server.node_id; give each a unique ID. A replacement for a dead node is accepted within 20 s",
  cluster: "the other node belongs to another cluster; check cluster.bootstrap_servers",
  "feature-level":
    "one of the two nodes runs a version that is too old for the other; stop that node and upgrade it",
  "cluster-name":
    "the two nodes have different values of cluster.name; remove the other cluster's addresses from cluster.bootstrap_servers, or correct the name",
};

const Kind = { hello: 1, challenge: 2, proof: 3, welcome: 4, rejected: 5 } as const;
const protocolVersion = 2;
const magic = 0x50_59_52_41; // "PYRA"
const nonceBytes = 32;
const macBytes = 32;
const idBytes = 22;
const identityBytes = 4 + 2 + 2 + 2 * idBytes;
const helloBytes = 4 + 1 + 1 + 1 + identityBytes + nonceBytes;
const welcomeBytes = 1 + identityBytes + macBytes;

type Bytes = Uint8Array<ArrayBuffer>;

function putIdentity(view: DataView, at: number, of: Identity): void {
  view.setUint32(at, of.node);
  view.setUint16(at + 4, of.featureLevelMax);
  view.setUint16(at + 6, of.featureLevel);
  putId(view, at + 8, of.disk);
  putId(view, at + 8 + idBytes, of.cluster ?? "");
}

function putId(view: DataView, at: number, id: string): void {
  for (let i = 0; i < idBytes; i += 1) view.setUint8(at + i, id.length > i ? id.charCodeAt(i) : 0);
}

/** Returns null if the identity is malformed. */
function identityAt(view: DataView, at: number): Identity | null {
  const node = view.getUint32(at);
  const disk = idAt(view, at + 8);
  const cluster = idAt(view, at + 8 + idBytes);
  if (node > 0x7fffffff || disk === null || disk === "" || cluster === null) return null;
  return {
    node: nodeId(node),
    disk,
    cluster: cluster === "" ? null : cluster,
    featureLevelMax: view.getUint16(at + 4),
    featureLevel: view.getUint16(at + 6),
  };
}

function idAt(view: DataView, at: number): string | null {
  let text = "";
  for (let i = 0; i < idBytes; i += 1) text += String.fromCharCode(view.getUint8(at + i));
  if (text === "\0".repeat(idBytes)) return "";
  return /^[A-Za-z0-9_-]{22}$/.test(text) ? text : null;
}

function macOf(
  secret: string,
  side: "client" | "server",
  transcript: readonly Uint8Array[],
): Bytes {
  const hmac = createHmac("sha256", secret).update(side);
  for (const each of transcript) hmac.update(each);
  return new Uint8Array(hmac.digest());
}

function macEquals(mac: Uint8Array, expected: Uint8Array): boolean {
  return mac.byteLength === expected.byteLength && timingSafeEqual(mac, expected);
}

/** Starts every nonce of this thread, so that it can tell itself from a process on a copy of its disk. */
const threadMark = crypto.getRandomValues(new Uint8Array(8));

function nonce(): Bytes {
  const bytes = crypto.getRandomValues(new Uint8Array(nonceBytes));
  bytes.set(threadMark);
  return bytes;
}

/** Where a hello has the tag of its sender's name, which is followed by the name's hash. */
const nameAt = 7 + identityBytes + threadMark.length;
const NameTag = { member: 0x4e_41_4d_00, joining: 0x4e_41_4d_01 } as const; // "NAM"

function hashOf({ text }: ClusterName): number {
  return createHash("sha256").update(text).digest().readUInt32BE(0);
}

function isNameRejected(own: ClusterName | undefined, hello: DataView): boolean {
  const tag = hello.getUint32(nameAt);
  if (own === undefined || hello.getUint32(nameAt + 4) === hashOf(own)) return false;
  return tag === NameTag.joining || (tag === NameTag.member && own.isJoining);
}

/** Returns the reason why the two nodes must not connect, or null. */
export function incompatibility(self: Identity, other: Identity): RejectionReason | null {
  if (self.disk === other.disk) return "self";
  if (self.node === other.node) return "node-id-in-use";
  const isForeign =
    self.cluster !== null && other.cluster !== null && self.cluster !== other.cluster;
  if (isForeign) return "cluster";
  const isOutdated =
    other.featureLevelMax < self.featureLevel || self.featureLevelMax < other.featureLevel;
  return isOutdated ? "feature-level" : null;
}

/** The result of processing one handshake message. */
export type HandshakeStep =
  | { readonly kind: "send"; readonly bytes: Uint8Array }
  /** The peer is authenticated. `bytes` is the final message to send, if any. */
  | { readonly kind: "authenticated"; readonly peer: Identity; readonly bytes: Uint8Array | null }
  /** Rejected by this side, which must send `bytes`, or by the peer. */
  | {
      readonly kind: "rejected";
      readonly reason: RejectionReason;
      readonly bytes: Uint8Array | null;
    }
  /** Not a message of this protocol. */
  | { readonly kind: "malformed" };

export function reject(reason: RejectionReason): HandshakeStep {
  return {
    kind: "rejected",
    reason,
    bytes: new Uint8Array([Kind.rejected, rejectionReasons.indexOf(reason)]),
  };
}

/** The connecting side. */
export class ClientHandshake {
  readonly #self: Identity;
  readonly #keys: HandshakeKeys;
  readonly #hello: Bytes;
  #challenge: Bytes | null = null;

  constructor(self: Identity, keys: HandshakeKeys, channel: Channel) {
    this.#self = self;
    this.#keys = keys;
    this.#hello = new Uint8Array(helloBytes);
    const view = viewOf(this.#hello);
    view.setUint32(0, magic);
    view.setUint8(4, Kind.hello);
    view.setUint8(5, protocolVersion);
    view.setUint8(6, channels.indexOf(channel));
    putIdentity(view, 7, self);
    this.#hello.set(nonce(), 7 + identityBytes);
    if (keys.name === undefined) return;
    view.setUint32(nameAt, keys.name.isJoining ? NameTag.joining : NameTag.member);
    view.setUint32(nameAt + 4, hashOf(keys.name));
  }

  /** Whether the challenge came from another process. */
  get isRemote(): boolean {
    return threadMark.some(
      (byte, i) => this.#challenge !== null && this.#challenge[1 + i] !== byte,
    );
  }

  get hello(): Uint8Array {
    return this.#hello;
  }

  receive(message: Uint8Array): HandshakeStep {
    if (message[0] === Kind.rejected && message.byteLength === 2) {
      const reason = rejectionReasons[message[1] ?? -1];
      return reason === undefined
        ? { kind: "malformed" }
        : { kind: "rejected", reason, bytes: null };
    }
    const { secrets, binding } = this.#keys;
    if (this.#challenge === null) {
      if (message[0] !== Kind.challenge || message.byteLength !== 1 + nonceBytes)
        return { kind: "malformed" };
      this.#challenge = new Uint8Array(message);
      const transcript = [binding, this.#hello, this.#challenge];
      const proofs = secrets.map((secret) => macOf(secret, "client", transcript));
      return { kind: "send", bytes: Buffer.concat([Uint8Array.of(Kind.proof), ...proofs]) };
    }
    if (message[0] !== Kind.welcome || message.byteLength !== welcomeBytes)
      return { kind: "malformed" };
    const transcript = [binding, this.#hello, this.#challenge, message.subarray(0, -macBytes)];
    const mac = message.subarray(-macBytes);
    if (!secrets.some((secret) => macEquals(mac, macOf(secret, "server", transcript))))
      return { kind: "rejected", reason: "secret", bytes: null };
    const peer = identityAt(viewOf(message), 1);
    if (peer === null) return { kind: "malformed" };
    const reason = incompatibility(this.#self, peer);
    if (reason !== null) return { kind: "rejected", reason, bytes: null };
    return { kind: "authenticated", peer, bytes: null };
  }
}

/** The listening side. */
export class ServerHandshake {
  readonly #self: Identity;
  readonly #keys: HandshakeKeys;
  readonly #channel: Channel;
  #hello: Bytes | null = null;
  #challenge: Bytes | null = null;

  constructor(self: Identity, keys: HandshakeKeys, channel: Channel) {
    this.#self = self;
    this.#keys = keys;
    this.#channel = channel;
  }

  receive(message: Uint8Array): HandshakeStep {
    return this.#hello === null || this.#challenge === null
      ? this.#receiveHello(message)
      : this.#receiveProof(message, this.#hello, this.#challenge);
  }

  #receiveHello(message: Uint8Array): HandshakeStep {
    const view = viewOf(message);
    if (message.byteLength < 7 || view.getUint32(0) !== magic || message[4] !== Kind.hello)
      return { kind: "malformed" };
    if (message[5] !== protocolVersion) return reject("version");
    if (message.byteLength !== helloBytes) return { kind: "malformed" };
    if (channelOf(message) !== this.#channel) return reject("channel");
    this.#hello = new Uint8Array(message);
    this.#challenge = new Uint8Array(1 + nonceBytes);
    this.#challenge[0] = Kind.challenge;
    this.#challenge.set(nonce(), 1);
    return { kind: "send", bytes: this.#challenge };
  }

  #receiveProof(message: Uint8Array, hello: Bytes, challenge: Bytes): HandshakeStep {
    const length = (message.byteLength - 1) / macBytes;
    if (message[0] !== Kind.proof || !Number.isInteger(length) || length > clusterSecretsMax)
      return { kind: "malformed" };
    const proofs = Array.from({ length }, (_, i) =>
      message.subarray(1 + i * macBytes, 1 + (i + 1) * macBytes),
    );
    const { secrets, binding } = this.#keys;
    const secret = secrets.find((each) => {
      const expected = macOf(each, "client", [binding, hello, challenge]);
      return proofs.some((proof) => macEquals(proof, expected));
    });
    if (secret === undefined) return reject("secret");
    const peer = identityAt(viewOf(hello), 7);
    if (peer === null) return { kind: "malformed" };
    if (isNameRejected(this.#keys.name, viewOf(hello))) return reject("cluster-name");
    const reason = incompatibility(this.#self, peer);
    if (reason !== null) return reject(reason);
    const bytes = new Uint8Array(welcomeBytes);
    bytes[0] = Kind.welcome;
    putIdentity(viewOf(bytes), 1, this.#self);
    const transcript = bytes.subarray(0, welcomeBytes - macBytes);
    bytes.set(
      macOf(secret, "server", [binding, hello, challenge, transcript]),
      welcomeBytes - macBytes,
    );
    return { kind: "authenticated", peer, bytes };
  }
}
