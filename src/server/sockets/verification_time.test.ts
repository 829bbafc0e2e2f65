import { expect, spyOn, test } from "bun:test";
import { VerificationTime } from "./verification_time.ts";

test("server: only untrusted handshakes with large chains use up the time of their address", () => {
  let now = 0;
  using _clock = spyOn(performance, "now").mockImplementation(() => (now += 500));
  using _usage = spyOn(process, "threadCpuUsage").mockReturnValue({ user: 500_000, system: 0 });
  const time = new VerificationTime();
  const start = () => ({ address: "10.0.0.1", time: null });
  // Other work fills the turn after a ClientHello.
  for (let count = 0; count < 50; count += 1) expect(time.tryStartRead(start(), 0)).toBe(true);
  const slow = start();
  expect(time.tryStartRead(slow, 10_000)).toBe(true);
  expect(time.tryStartRead(start(), 0)).toBe(false);
  time.refund(slow);
  expect(time.tryStartRead(start(), 0)).toBe(true);
});
