// Counts the sequential round trips of a client in this process, whatever the speed of the machine. The link
// holds all requests until the client has nothing more to send. It then forwards them, waits for all of their
// responses, and delivers those together. That is one round trip, and so is the opening of a connection.
// The round trips between nodes are not counted.

import type { Socket } from "node:net";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { apiOf } from "../../../src/wire/apis.ts";
import type { Direction, Link, Pipe } from "./link_proxy.ts";

/** A connection. */
interface Lane {
  readonly client: Socket;
  readonly node: Socket;
  readonly held: Record<Direction, Buffer[]>;
  isOpen: boolean;
}

/** Loopback delivers at once, so the client needs only turns of the event loop to react. */
const quietTurnCount = 30;

export class LockstepLink implements Link {
  readonly #lanes: Lane[] = [];
  #isCounting = false;
  #frameCount = 0;

  pipe(from: Socket, to: Socket, direction: Direction): Pipe {
    if (direction === "request") {
      const held = { request: [], response: [] };
      this.#lanes.push({ client: from, node: to, held, isOpen: !this.#isCounting });
    }
    const held = this.#lanes.find(({ client }) => client === from || client === to)?.held;
    let rest = Buffer.alloc(0);
    return (bytes) => {
      rest = Buffer.concat([rest, bytes]);
      while (rest.length >= 4 && rest.length >= 4 + rest.readInt32BE(0)) {
        const frame = rest.subarray(0, 4 + rest.readInt32BE(0));
        rest = rest.subarray(frame.length);
        this.#frameCount += 1;
        if (this.#isCounting) held?.[direction].push(frame);
        else to.write(frame);
      }
    };
  }

  /** Returns what each round trip has carried until `operation` has resolved, as sorted names of APIs. */
  async record(operation: () => Promise<unknown>): Promise<string[]> {
    const trips: string[] = [];
    const state = { isDone: false };
    this.#isCounting = true;
    const done = operation().finally(() => (state.isDone = true));
    done.catch(() => {});
    for (await this.#whenQuiet(); !state.isDone; await this.#whenQuiet()) {
      const lanes = this.#lanes.filter(({ held }) => held.request.length > 0);
      if (lanes.length === 0) await sleep(1);
      else {
        const carried = await Promise.all(lanes.map(exchange));
        trips.push([...new Set(carried.flat())].sort().join(" "));
        for (const { client, held } of lanes) client.write(Buffer.concat(held.response.splice(0)));
      }
    }
    this.#isCounting = false;
    for (const lane of this.#lanes) {
      lane.isOpen = true;
      for (const frame of lane.held.request.splice(0)) lane.node.write(frame);
    }
    await done;
    return trips;
  }

  async #whenQuiet(): Promise<void> {
    for (let turns = 0; turns < quietTurnCount; turns += 1) {
      const before = this.#frameCount;
      await nextTurn();
      if (this.#frameCount !== before) turns = 0;
    }
  }
}

async function exchange(lane: Lane): Promise<string[]> {
  if (!lane.isOpen) {
    lane.isOpen = true;
    return ["connect"];
  }
  const requests = lane.held.request.splice(0);
  lane.node.write(Buffer.concat(requests));
  while (lane.held.response.length < requests.length && !lane.node.destroyed) await sleep(1);
  return requests.map((frame) => apiOf(frame.readInt16BE(4))?.name ?? "unknown");
}
