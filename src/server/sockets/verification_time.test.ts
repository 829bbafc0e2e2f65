import { expect, jest, spyOn, test } from "bun:test";
import { type Verification, VerificationTime } from "./verification_time.ts";

test("server: only untrusted handshakes with large chains use up the time of their address", () => {
  let now = 0;
  using _clock = spyOn(performance, "now").mockImplementation(() => (now += 500));
  using _usage = spyOn(process, "threadCpuUsage").mockReturnValue({ user: 500_000, system: 0 });
  const time = new VerificationTime();
  const start = () => ({ address: "10.0.0.1", charge: null });
  // Other work fills the turn after a ClientHello.
  for (let count = 0; count < 50; count += 1) expect(time.tryStartRead(start(), 0)).toBe(true);
  const slow = start();
  expect(time.tryStartRead(slow, 10_000)).toBe(true);
  expect(time.tryStartRead(start(), 0)).toBe(false);
  time.refund(slow);
  expect(time.tryStartRead(start(), 0)).toBe(true);
});

test("server: handshakes that were charged for other work can finish, up to a second limit", () => {
  let now = 0;
  using _clock = spyOn(performance, "now").mockImplementation(() => (now += 500));
  using _usage = spyOn(process, "threadCpuUsage").mockReturnValue({ user: 60_000, system: 0 });
  const time = new VerificationTime();
  const start = () => ({ address: "10.0.0.1", charge: null });
  const [first, second] = [start(), start()];
  const read = (each: Verification) => time.tryStartRead(each, 4000);
  expect([first, second, start()].map(read)).toEqual([true, true, false]);
  expect([first, first, first, second].map(read)).toEqual([true, true, true, false]);
  time.refund(first);
  expect([second].map(read)).toEqual([true]);
  time.refund(second);
  expect(time.tryStartRead(start(), 0)).toBe(true);
});

test("server: a read that is ended early is not charged for the rest of its turn", async () => {
  let now = 0;
  using _clock = spyOn(performance, "now").mockImplementation(() => now);
  using _usage = spyOn(process, "threadCpuUsage").mockReturnValue({ user: 500_000, system: 0 });
  const time = new VerificationTime();
  const chargeOf = async (endsEarly: boolean) => {
    const verification: Verification = { address: "10.0.0.1", charge: null };
    time.tryStartRead(verification, 10_000);
    now += 20;
    if (endsEarly) time.endRead();
    now += 50;
    await new Promise(setImmediate);
    return verification.charge?.time.amount;
  };
  expect([await chargeOf(true), await chargeOf(false)]).toEqual([20, 70]);
});

test("server: the charge of a handshake expires 10 s after its last read", () => {
  jest.useFakeTimers();
  using _timers = { [Symbol.dispose]: () => void jest.useRealTimers() };
  let now = 0;
  using _clock = spyOn(performance, "now").mockImplementation(() => (now += 500));
  using _usage = spyOn(process, "threadCpuUsage").mockReturnValue({ user: 500_000, system: 0 });
  const time = new VerificationTime();
  const slow: Verification = { address: "10.0.0.1", charge: null };
  const canStartAfter = (ms: number) => {
    time.endRead();
    jest.advanceTimersByTime(ms);
    return time.tryStartRead({ address: slow.address, charge: null }, 0);
  };
  time.tryStartRead(slow, 10_000);
  expect(canStartAfter(6000)).toBe(false);
  time.tryStartRead(slow, 10_000);
  expect([canStartAfter(9999), canStartAfter(1), slow.charge]).toEqual([false, true, null]);
});
