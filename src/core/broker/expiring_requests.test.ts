import { expect, test } from "bun:test";
import { type Expiring, ExpiringRequests, expiringPerTickMax } from "./expiring_requests.ts";

test("expiring requests: a disconnect visits only its own, and a tick a bounded number", () => {
  const requests = new ExpiringRequests();
  const closed: number[] = [];
  const count = 2.5 * expiringPerTickMax;
  for (let connection = 0; connection < count; connection += 1) {
    const request: Expiring = {
      deadline: 10,
      connection,
      expire: () => void requests.delete(request),
      onConnectionClosed: () => void closed.push(connection),
    };
    requests.add(request);
  }
  requests.onConnectionClosed(7);
  const sizes = [0, 10, 10, 10].map((now) => {
    requests.tick(now);
    if (now === 0) requests.onConnectionClosed(9);
    return requests.size / expiringPerTickMax;
  });
  expect(sizes).toEqual([2.5, 1.5, 1, 0]);
  requests.onConnectionClosed(8);
  expect(closed).toEqual([7, 9]);
});

test("expiring requests: one that is added again when it expires waits for the next tick", () => {
  const requests = new ExpiringRequests();
  let runs = 0;
  const postpone = (): void => {
    const request: Expiring = {
      deadline: 0,
      expire() {
        requests.delete(request);
        if (++runs < 100) postpone();
      },
    };
    requests.add(request);
  };
  postpone();
  for (const now of [0, 10]) requests.tick(now);
  expect(runs).toBe(2);
});
