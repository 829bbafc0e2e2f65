// A connection that this node makes to another one, and makes again when it is lost: at once at
// first, then with growing pauses. It carries frames away and brings none.
//
//   waiting -> dialling -> greeting -> up -> waiting ...          any -> forgotten

import type { Socket } from "bun";
import { formatAddress } from "../../base/address.ts";
import type { NodeId } from "../../base/ids.ts";
import {
  peerFrameBytesMax,
  peerHandshakeMs,
  peerHelloBytesMax,
  peerRedialMsMax,
  peerRedialMsMin,
} from "../../base/limits.ts";
import { FrameCutter, type FrameSink } from "../kafka/frame_decoder.ts";
import { type Company, type Loss, type PeerAddress, trusted } from "./contract.ts";
import { Dialling, type Identity, type Refused, remedies } from "./handshake.ts";
import { keepAlive } from "./keep_alive.ts";
import { Outbox } from "./outbox.ts";

type LinkSocket = Socket<Attempt>;

/** One dial and what became of it; events of an older one mean nothing any more. */
interface Attempt {
  readonly handshake: Dialling;
  cutter: FrameCutter;
}

export interface LinkOwner extends Company {
  /** It has found out who answers. False: another one leads there already. */
  linked(link: Link, node: NodeId): boolean;
  unlinked(link: Link, node: NodeId, why: Loss): void;
  /** Nobody listens any more at the address where the node was, or should be. */
  refused(node: NodeId): void;
  /** This node itself is what answers at an address that it was given. */
  answersItself(address: PeerAddress): void;
}

export class Link implements FrameSink {
  readonly #peers: LinkOwner;
  #address: PeerAddress;
  #state: "waiting" | "dialling" | "greeting" | "up" | "forgotten" = "waiting";
  #attempt: Attempt | null = null;
  #socket: LinkSocket | null = null;
  /** Of the next dial, or for the end of the handshake. */
  #timer: Timer | null = null;
  #pauseMs = peerRedialMsMin;
  /** Who was there last. */
  lastNode: NodeId | null = null;
  #upSince = 0;
  /** Nobody listens there, or did when it was dialled last. */
  isRefused = false;
  /** What was said of this address already, until it is up again. */
  readonly #told = new Set<string>();
  outbox = new Outbox();
  dirty = false;
  /** Who answers, while it is up. */
  peer: Identity | null = null;

  constructor(peers: LinkOwner, address: PeerAddress) {
    this.#peers = peers;
    this.#address = address;
  }

  expect(node: NodeId | null): void {
    this.#address = { ...this.#address, node };
  }

  leadsTo(node: NodeId): boolean {
    return this.#node === node;
  }

  /** Who was met there, or else who should be. */
  get #node(): NodeId | null {
    return this.lastNode ?? this.#address.node;
  }

  /**
   * The peer lives: nobody waits for the next dial, nor for one that no host has answered. That one may
   * go to an address that the name had before; so may the new one, as names are remembered for a second
   * at least, and it does not get long.
   */
  hurry(): void {
    if (this.#state === "waiting" || this.#state === "dialling") this.dial(peerRedialMsMax);
  }

  dial(limitMs = peerHandshakeMs): void {
    this.#setTimer(limitMs, () => this.#lost("closed"));
    this.#state = "dialling";
    const { self, channel, pool } = this.#peers;
    const attempt: Attempt = {
      handshake: new Dialling(self, self.secret ?? "", channel),
      cutter: new FrameCutter(this, pool, peerHelloBytesMax),
    };
    this.#attempt = attempt;
    const current = (): boolean => this.#attempt === attempt;
    const { host, port } = this.#address;
    Bun.connect<Attempt>({
      hostname: host,
      port,
      data: attempt,
      socket: {
        open: (socket) => (current() ? this.#greet(socket, attempt) : void socket.end()),
        data: (_, chunk) => {
          if (current()) this.#received(chunk, attempt);
        },
        drain: (socket) => {
          if (current()) this.outbox.flush(socket);
        },
        close: (_, error) => {
          if (current()) this.#lost(error === undefined ? "closed" : "reset");
        },
        error: () => {
          if (current()) this.#lost("reset");
        },
      },
    }).catch((error: unknown) => {
      if (current()) this.#unreachable(error);
    });
  }

  #greet(socket: LinkSocket, { handshake }: Attempt): void {
    this.#socket = socket;
    if (!trusted(this.#peers.self, socket.remoteAddress)) return this.#refused("secret");
    this.#state = "greeting";
    socket.setNoDelay(true);
    this.#say(handshake.hello);
  }

  #received(chunk: Uint8Array, { cutter }: Attempt): void {
    cutter.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
  }

  accepts(): boolean {
    return this.#state === "greeting" || this.#state === "up";
  }

  badLength(): void {
    this.#complain("peer-speaks-otherwise", "something else than Pyralog listens there");
    this.#lost("closed");
  }

  frame(bytes: Uint8Array, start: number, end: number): void {
    if (this.#attempt === null) return;
    if (this.peer !== null) return this.#peers.deliver(this.peer.node, bytes.subarray(start, end));
    const step = this.#attempt.handshake.take(bytes.subarray(start, end));
    switch (step.kind) {
      case "say":
        return this.#say(step.bytes);
      case "known":
        this.#attempt.cutter = new FrameCutter(this, this.#peers.pool, peerFrameBytesMax);
        return this.#know(step.peer);
      case "refused":
        return this.#refused(step.why);
      case "nonsense":
        return this.badLength();
    }
  }

  #know(peer: Identity): void {
    const { node } = this.#address;
    // Nodes may have taken each other's addresses, and find a leader only if they speak.
    if (node !== null && node !== peer.node)
      this.#complain("peer-is-another", `node ${peer.node} answers where node ${node} was`);
    this.peer = peer;
    this.#state = "up";
    this.lastNode = peer.node;
    this.#upSince = performance.now();
    this.isRefused = false;
    this.#setTimer(0, null);
    this.#pauseMs = peerRedialMsMin;
    if (this.#socket !== null) keepAlive(this.#socket);
    this.#told.clear();
    if (this.#peers.linked(this, peer.node)) return;
    // It waits until the other address is of no use any more.
    this.#end();
    this.#state = "waiting";
  }

  #refused(why: Refused): void {
    if (why === "self") {
      this.lastNode = this.#peers.self.node;
      this.#peers.answersItself(this.#address);
      return this.forget();
    }
    this.#complain("peer-refuses", why, remedies[why]);
    this.#pauseMs = peerRedialMsMax;
    this.#lost("closed");
  }

  #unreachable(error: unknown): void {
    const code = error instanceof Error && "code" in error ? String(error.code) : String(error);
    this.#complain("peer-unreachable", code);
    const node = this.#node;
    if (code === "ECONNREFUSED" && node !== null && !this.isRefused) {
      this.isRefused = true;
      this.#peers.refused(node);
    }
    if (this.#state === "dialling") this.#lost("refused");
  }

  /** The attempt or the connection is over; the next one follows after a pause. */
  #lost(why: Loss): void {
    const wasUp = this.#state === "up";
    const node = this.peer?.node;
    this.#end();
    this.#state = "waiting";
    if (wasUp && node !== undefined) this.#peers.unlinked(this, node, why);
    // The sink may have changed its mind about this peer.
    if (this.#state !== "waiting") return;
    // Two nodes with one id would take each other's place without end.
    if (wasUp && performance.now() - this.#upSince > peerRedialMsMax) return this.dial();
    this.#setTimer(this.#pauseMs * (0.5 + Math.random()), () => this.dial());
    this.#pauseMs = Math.min(this.#pauseMs * 2, peerRedialMsMax);
  }

  /** Another connection to the same peer. */
  renew(): void {
    this.#lost("closed");
  }

  forget(): void {
    const node = this.peer?.node;
    this.#end();
    this.#state = "forgotten";
    this.#setTimer(0, null);
    if (node !== undefined) this.#peers.unlinked(this, node, "closed");
  }

  #end(): void {
    const socket = this.#socket;
    this.#attempt?.cutter.release();
    this.#attempt = null;
    this.#socket = null;
    this.peer = null;
    this.outbox = new Outbox();
    socket?.end();
  }

  /** False: too much waits for it. */
  send(parts: readonly Uint8Array[]): boolean {
    return this.outbox.put(parts, this.#socket);
  }

  flush(): void {
    this.dirty = false;
    if (this.#socket !== null) this.outbox.flush(this.#socket);
  }

  #say(message: Uint8Array): void {
    this.send([message]);
    this.flush();
  }

  /** Once for each reason, until the peer is up: it is dialled again and again. */
  #complain(event: string, because: string, remedy = ""): void {
    if (this.#told.has(event + because)) return;
    this.#told.add(event + because);
    const { host, port } = this.#address;
    const fields = {
      peer: formatAddress({ host, port }),
      because,
      ...(remedy === "" ? {} : { remedy }),
    };
    this.#peers.log[event === "peer-unreachable" ? "info" : "warn"](event, fields);
  }

  #setTimer(afterMs: number, then: (() => void) | null): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = then === null ? null : setTimeout(then, afterMs);
  }
}
