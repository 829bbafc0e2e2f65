// The frames of gRPC connections that wait for time slices, on a node in this process.

import { expect, spyOn, test } from "bun:test";
import { connect } from "node:net";
import { parseAddress } from "../../../src/base/address.ts";
import { expiringIdentity } from "../../../src/server/access/auth/identity.ts";
import { GrpcListener } from "../../../src/api/rpc/grpc_listener.ts";
import { until } from "../../harness/until.ts";
import { http2Requests, rpc } from "../hostile/attacks.ts";
import { startGateway } from "./in_process_gateway.ts";

const { gateway, host } = await startGateway();

test("rpc: a new connection logs in during a busy turn, and its frames leave the logins pool [Linux: /proc]", async () => {
  const checkPassword = async ({ user }: { user: string }) => ({
    kind: "accepted",
    identity: expiringIdentity(`User:${user}`, "Basic", Infinity),
  });
  const grpc = await GrpcListener.listen({
    monitoring: { notReadyReasons: () => [] } as never,
    hostname: "127.0.0.1",
    port: 0,
    gateway,
    idleMsMax: 60_000,
    tls: null,
    sasl: { authenticator: { checkPassword } as never, mechanisms: ["PLAIN"], sessionMsMax: 0 },
  });
  const { port } = parseAddress(grpc.address);
  const rules = { requiresLogin: true, requiresCertificate: false };
  gateway.sockets.watch(port, { ...rules, connectionBytes: 0 });
  // The turn never ends, and has no slices left.
  Object.defineProperty(gateway, "endOfTurn", { value: new Promise(() => {}) });
  using _ = spyOn(host.slices, "tryStart").mockReturnValue(false);
  using wait = spyOn(host.slices, "wait");
  const { logins } = gateway.budgets;
  try {
    // The first user takes the turn's free pieces.
    for (const user of ["first", "second"]) {
      const socket = connect(port, "127.0.0.1").on("error", () => {});
      socket.resume().write(http2Requests(40, rpc(user, "Produce"), new Uint8Array(1000)));
      await until(`the frames of ${user} wait in its own queue`, () =>
        wait.mock.calls.some(([owner]) => owner === `frames of User:${user}`),
      );
      expect(logins.used).toBe(0);
    }
  } finally {
    grpc.stopAccepting();
    grpc.closeAll();
  }
});
