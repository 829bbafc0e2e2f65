// How two nodes make sure of each other before anything else is read: four messages of at most 256
// bytes, and a secret that never travels.
//
//   dialler  -> hello      who I am, 32 random bytes
//   acceptor -> challenge  32 random bytes
//   dialler  -> proof      HMAC-SHA256 of the secret over all of the above
//   acceptor -> welcome    who I am, and the same proof from this side; or `refused` with a reason
//
// The dialler proves first, so whoever merely connects gets nothing to guess the secret from. Without
// a secret the proofs are made with an empty one, and both ends have to be on loopback.

import { createHmac, timingSafeEqual } from "node:crypto";
import { type NodeId, nodeId } from "../../base/ids.ts";

const channels = ["control", "data", "request"] as const;
export type Channel = (typeof channels)[number];

/** The channel that a hello message requests. */
export function channelOf(hello: Uint8Array): Channel | undefined {
  return channels[hello[6] ?? -1];
}

/** What a node says of itself. */
export interface Identity {
  readonly node: NodeId;
  /** 22 characters: a wiped disk is another peer. */
  readonly disk: string;
  /** 22 characters; null while the node belongs to no cluster. */
  readonly cluster: string | null;
  /** The highest feature level that this executable knows, and the one that its cluster uses. */
  readonly levelKnown: number;
  readonly levelUsed: number;
}

export const refusals = [
  "version",
  "channel",
  "secret",
  "self",
  "node-id-in-use",
  "cluster",
  "feature-level",
] as const;
export type Refused = (typeof refusals)[number];

/** What to do about a refusal, for the log. */
export const remedies: Readonly<Record<Refused, string>> = {
  version: "run versions of Pyralog on both that can speak to each other",
  channel: "the address is that of the other listener of this node; check server.peer_addr",
  secret: "set the same cluster.secret on both",
  self: "the address is this node's own",
  "node-id-in-use":
    "two nodes have the same server.node_id; give each its own. One that takes the place of a lost node is let in within 20 s",
  cluster: "the other node belongs to another cluster; check cluster.bootstrap_servers",
  "feature-level": "the cluster uses features that the older version does not know; upgrade it",
};

const Kind = { hello: 1, challenge: 2, proof: 3, welcome: 4, refused: 5 } as const;
const protocolVersion = 1;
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
  view.setUint16(at + 4, of.levelKnown);
  view.setUint16(at + 6, of.levelUsed);
  putId(view, at + 8, of.disk);
  putId(view, at + 8 + idBytes, of.cluster ?? "");
}

function putId(view: DataView, at: number, id: string): void {
  for (let i = 0; i < idBytes; i += 1) view.setUint8(at + i, id.length > i ? id.charCodeAt(i) : 0);
}

/** Null: it holds what no node says. */
function identityAt(view: DataView, at: number): Identity | null {
  const node = view.getUint32(at);
  const disk = idAt(view, at + 8);
  const cluster = idAt(view, at + 8 + idBytes);
  if (node > 0x7fffffff || disk === null || disk === "" || cluster === null) return null;
  return {
    node: nodeId(node),
    disk,
    cluster: cluster === "" ? null : cluster,
    levelKnown: view.getUint16(at + 4),
    levelUsed: view.getUint16(at + 6),
  };
}

function idAt(view: DataView, at: number): string | null {
  let text = "";
  for (let i = 0; i < idBytes; i += 1) text += String.fromCharCode(view.getUint8(at + i));
  if (text === "\0".repeat(idBytes)) return "";
  return /^[A-Za-z0-9_-]{22}$/.test(text) ? text : null;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

function macOf(secret: string, side: "dialler" | "acceptor", said: readonly Uint8Array[]): Bytes {
  const hmac = createHmac("sha256", secret).update(side);
  for (const each of said) hmac.update(each);
  return new Uint8Array(hmac.digest());
}

function same(mac: Uint8Array, expected: Uint8Array): boolean {
  return mac.byteLength === expected.byteLength && timingSafeEqual(mac, expected);
}

function nonce(): Bytes {
  return crypto.getRandomValues(new Uint8Array(nonceBytes));
}

/** Why these two may not speak, seen from `self`; null: they may. */
function quarrel(self: Identity, other: Identity): Refused | null {
  if (self.disk === other.disk) return "self";
  if (self.node === other.node) return "node-id-in-use";
  const foreign = self.cluster !== null && other.cluster !== null && self.cluster !== other.cluster;
  if (foreign) return "cluster";
  const old = other.levelKnown < self.levelUsed || self.levelKnown < other.levelUsed;
  return old ? "feature-level" : null;
}

/** What a message of the other side leads to. */
export type Step =
  | { readonly kind: "say"; readonly bytes: Uint8Array }
  /** The other side is who it says it is; `bytes` is what it has to be told, if anything. */
  | { readonly kind: "known"; readonly peer: Identity; readonly bytes: Uint8Array | null }
  /** Refused by us (`bytes` tells the other side) or by them. */
  | { readonly kind: "refused"; readonly why: Refused; readonly bytes: Uint8Array | null }
  /** Not a message of this protocol. */
  | { readonly kind: "nonsense" };

export function refuse(why: Refused): Step {
  return { kind: "refused", why, bytes: new Uint8Array([Kind.refused, refusals.indexOf(why)]) };
}

/** The side that connects. */
export class Dialling {
  readonly #self: Identity;
  readonly #secret: string;
  readonly #hello: Bytes;
  #challenge: Bytes | null = null;

  constructor(self: Identity, secret: string, channel: Channel) {
    this.#self = self;
    this.#secret = secret;
    this.#hello = new Uint8Array(helloBytes);
    const view = viewOf(this.#hello);
    view.setUint32(0, magic);
    view.setUint8(4, Kind.hello);
    view.setUint8(5, protocolVersion);
    view.setUint8(6, channels.indexOf(channel));
    putIdentity(view, 7, self);
    this.#hello.set(nonce(), 7 + identityBytes);
  }

  get hello(): Uint8Array {
    return this.#hello;
  }

  take(message: Uint8Array): Step {
    if (message[0] === Kind.refused && message.byteLength === 2) {
      const why = refusals[message[1] ?? -1];
      return why === undefined ? { kind: "nonsense" } : { kind: "refused", why, bytes: null };
    }
    if (this.#challenge === null) {
      if (message[0] !== Kind.challenge || message.byteLength !== 1 + nonceBytes)
        return { kind: "nonsense" };
      this.#challenge = new Uint8Array(message);
      const bytes = new Uint8Array(1 + macBytes);
      bytes[0] = Kind.proof;
      bytes.set(macOf(this.#secret, "dialler", [this.#hello, this.#challenge]), 1);
      return { kind: "say", bytes };
    }
    if (message[0] !== Kind.welcome || message.byteLength !== welcomeBytes)
      return { kind: "nonsense" };
    const said = message.subarray(0, welcomeBytes - macBytes);
    const mac = macOf(this.#secret, "acceptor", [this.#hello, this.#challenge, said]);
    if (!same(message.subarray(welcomeBytes - macBytes), mac))
      return { kind: "refused", why: "secret", bytes: null };
    const peer = identityAt(viewOf(message), 1);
    if (peer === null) return { kind: "nonsense" };
    const why = quarrel(this.#self, peer);
    if (why !== null) return { kind: "refused", why, bytes: null };
    return { kind: "known", peer, bytes: null };
  }
}

/** The side that listens. */
export class Accepting {
  readonly #self: Identity;
  readonly #secret: string;
  readonly #channel: Channel;
  #hello: Bytes | null = null;
  #challenge: Bytes | null = null;

  constructor(self: Identity, secret: string, channel: Channel) {
    this.#self = self;
    this.#secret = secret;
    this.#channel = channel;
  }

  take(message: Uint8Array): Step {
    return this.#hello === null || this.#challenge === null
      ? this.#greet(message)
      : this.#prove(message, this.#hello, this.#challenge);
  }

  #greet(message: Uint8Array): Step {
    const view = viewOf(message);
    if (message.byteLength < 7 || view.getUint32(0) !== magic || message[4] !== Kind.hello)
      return { kind: "nonsense" };
    if (message[5] !== protocolVersion) return refuse("version");
    if (message.byteLength !== helloBytes) return { kind: "nonsense" };
    if (channelOf(message) !== this.#channel) return refuse("channel");
    this.#hello = new Uint8Array(message);
    this.#challenge = new Uint8Array(1 + nonceBytes);
    this.#challenge[0] = Kind.challenge;
    this.#challenge.set(nonce(), 1);
    return { kind: "say", bytes: this.#challenge };
  }

  #prove(message: Uint8Array, hello: Bytes, challenge: Bytes): Step {
    if (message[0] !== Kind.proof || message.byteLength !== 1 + macBytes)
      return { kind: "nonsense" };
    const mac = macOf(this.#secret, "dialler", [hello, challenge]);
    if (!same(message.subarray(1), mac)) return refuse("secret");
    const peer = identityAt(viewOf(hello), 7);
    if (peer === null) return { kind: "nonsense" };
    const why = quarrel(this.#self, peer);
    if (why !== null) return refuse(why);
    const bytes = new Uint8Array(welcomeBytes);
    bytes[0] = Kind.welcome;
    putIdentity(viewOf(bytes), 1, this.#self);
    const said = bytes.subarray(0, welcomeBytes - macBytes);
    bytes.set(macOf(this.#secret, "acceptor", [hello, challenge, said]), welcomeBytes - macBytes);
    return { kind: "known", peer, bytes };
  }
}
