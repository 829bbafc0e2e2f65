// Connections between control threads as src/server/peers makes them: one for each direction, frames
// whole and in order while it lasts. A process that dies is noticed at once; a cut holds frames back
// until it heals, or the connection is given up.

import type { Random } from "../../../src/base/random.ts";
import type { Agenda } from "../replication/agenda.ts";

export interface Station {
  readonly id: number;
  /** Rises when its process starts or ends. */
  readonly life: number;
  readonly runs: boolean;
  readonly diskId: string;
  up(node: number): void;
  down(node: number, isRefused: boolean): void;
  frame(from: number, bytes: Uint8Array): void;
}

interface Link {
  state: "down" | "dialling" | "up";
  /** Rises when the connection ends: what belongs to an older one is void. */
  life: number;
  deliveredAt: number;
}

const redialMs = 20;

export class Network {
  readonly #agenda: Agenda;
  readonly #random: Random;
  readonly #stations: ReadonlyMap<number, Station>;
  readonly #links = new Map<string, Link>();
  /** Directions that let nothing through until a time. */
  readonly #cuts = new Map<string, number>();
  latencyMs = 2;

  constructor(agenda: Agenda, random: Random, stations: ReadonlyMap<number, Station>) {
    this.#agenda = agenda;
    this.#random = random;
    this.#stations = stations;
  }

  #link(from: number, to: number): Link {
    const key = `${from}>${to}`;
    let link = this.#links.get(key);
    if (link === undefined) {
      link = { state: "down", life: 0, deliveredAt: 0 };
      this.#links.set(key, link);
    }
    return link;
  }

  #cutUntil(from: number, to: number): number {
    return this.#cuts.get(`${from}>${to}`) ?? 0;
  }

  /** What the handshake says of whoever answers there. */
  diskOf(node: number): string {
    return this.#stations.get(node)?.diskId ?? "";
  }

  cut(from: number, to: number, ms: number): void {
    this.#cuts.set(`${from}>${to}`, this.#agenda.now + ms);
  }

  heal(): void {
    this.#cuts.clear();
  }

  /** Makes a connection, unless there is one or one is being made. */
  dial(from: Station, to: number): void {
    const link = this.#link(from.id, to);
    if (link.state !== "down") return;
    link.state = "dialling";
    const { life } = from;
    const again = (ms: number): void => {
      link.state = "down";
      this.#agenda.plan(ms, () => {
        if (from.runs && from.life === life) this.dial(from, to);
      });
    };
    this.#agenda.plan(1 + this.#random.below(3), () => {
      if (from.life !== life) return;
      const { now } = this.#agenda;
      if (now < Math.max(this.#cutUntil(from.id, to), this.#cutUntil(to, from.id)))
        return again(100);
      const target = this.#stations.get(to);
      if (target?.runs !== true) {
        from.down(to, true);
        return again(redialMs);
      }
      link.state = "up";
      link.deliveredAt = now;
      from.up(to);
    });
  }

  /** The process of a node is gone, or has not begun: all its connections end. */
  ended(of: number): void {
    for (const [key, link] of this.#links) {
      const [from = 0, to = 0] = key.split(">").map(Number);
      if (from !== of && to !== of) continue;
      const wasUp = link.state === "up";
      link.state = "down";
      link.life += 1;
      const other = this.#stations.get(from);
      if (!wasUp || to !== of || other === undefined) continue;
      const { life } = other;
      this.#agenda.plan(this.#random.below(2), () => {
        if (!other.runs || other.life !== life) return;
        other.down(of, false);
        this.dial(other, of);
      });
    }
  }

  /** The connection breaks, though both processes live. */
  reset(from: number, to: number): void {
    const link = this.#link(from, to);
    const station = this.#stations.get(from);
    if (link.state !== "up" || station?.runs !== true) return;
    link.state = "down";
    link.life += 1;
    station.down(to, false);
    this.dial(station, to);
  }

  send(from: number, to: number, bytes: Uint8Array): void {
    const link = this.#link(from, to);
    if (link.state !== "up") return;
    const { now } = this.#agenda;
    const at = Math.max(
      link.deliveredAt,
      now + this.#random.below(this.latencyMs + 1),
      this.#cutUntil(from, to),
    );
    link.deliveredAt = at;
    const { life } = link;
    const copy = new Uint8Array(bytes);
    this.#agenda.plan(at - now, () => {
      const station = this.#stations.get(to);
      if (link.life === life && station?.runs === true) station.frame(from, copy);
    });
  }
}
