import { expect, test } from "bun:test";
import { findListener } from "./platform.ts";

test("platform: a listener is found by connecting, for each host that includes 127.0.0.1", async () => {
  const listener = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } });
  const { port } = listener;
  for (const host of ["127.0.0.1", "localhost", "0.0.0.0", "::"])
    expect(await findListener(host, port)).toBe("127.0.0.1");
  expect(await findListener("192.0.2.1", port)).toBeNull();
  listener.stop(true);
  expect(await findListener("0.0.0.0", port)).toBeNull();
});
