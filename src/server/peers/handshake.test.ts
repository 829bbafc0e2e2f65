import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { nodeId } from "../../base/ids.ts";
import { peerHelloBytesMax } from "../../limits/limits.ts";
import {
  ServerHandshake,
  ClientHandshake,
  type Identity,
  type HandshakeStep,
} from "./handshake.ts";

const cluster = "cluster-of-the-tests-1";
const level = { featureLevelMax: 1, featureLevel: 1 };
const one: Identity = { node: nodeId(1), disk: "disk-1xxxxxxxxxxxxxxxx", cluster, ...level };
const two: Identity = { node: nodeId(2), disk: "disk-2xxxxxxxxxxxxxxxx", cluster, ...level };

const keys = (...secrets: string[]) => ({ secrets, binding: new Uint8Array(0) });

function messageOf(step: HandshakeStep): Uint8Array {
  if (!("bytes" in step) || step.bytes === null) throw new Error(`${step.kind} has no message`);
  return step.bytes;
}

test("server: the handshake authenticates both sides in four messages of at most 256 bytes", () => {
  const client = new ClientHandshake(one, keys("s"), "control");
  const server = new ServerHandshake(two, keys("s"), "control");
  const challenge = messageOf(server.receive(client.hello));
  const proof = messageOf(client.receive(challenge));
  const accepted = server.receive(proof);
  expect(accepted).toMatchObject({ kind: "authenticated", peer: one });
  expect(client.receive(messageOf(accepted))).toMatchObject({ kind: "authenticated", peer: two });
  for (const each of [client.hello, challenge, proof, messageOf(accepted)])
    expect(each.byteLength).toBeLessThanOrEqual(peerHelloBytesMax);
});

test("server: a proof relayed from another handshake is rejected", () => {
  const validClient = new ClientHandshake(one, keys("s"), "control");
  const server = new ServerHandshake(two, keys("s"), "control");
  // The attacker has no secret. It opens its own connection and relays the challenge and proof.
  const challenge = messageOf(server.receive(new ClientHandshake(one, keys(""), "control").hello));
  const proof = messageOf(validClient.receive(challenge));
  expect(server.receive(proof)).toMatchObject({ kind: "rejected", reason: "secret" });
});

test("server: a welcome signed with the wrong secret is rejected", () => {
  const client = new ClientHandshake(one, keys("s"), "control");
  const impostor = new ServerHandshake(two, keys("guess"), "control");
  client.receive(messageOf(impostor.receive(client.hello)));
  const other = new ClientHandshake(one, keys("guess"), "control");
  const rogueServer = new ServerHandshake(two, keys("guess"), "control");
  const welcome = messageOf(
    rogueServer.receive(messageOf(other.receive(messageOf(rogueServer.receive(other.hello))))),
  );
  expect(client.receive(welcome)).toMatchObject({ kind: "rejected", reason: "secret" });
});

test("server: arbitrary bytes never authenticate and never throw", async () => {
  const hello = new ClientHandshake(one, keys("s"), "control").hello;
  await fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ minLength: 1, maxLength: peerHelloBytesMax }), { maxLength: 3 }),
      fc.nat(hello.byteLength - 1),
      fc.nat(255),
      (messages, at, byte) => {
        const mutated = new Uint8Array(hello);
        mutated[at] = byte;
        const server = new ServerHandshake(two, keys("s"), "control");
        const client = new ClientHandshake(one, keys("s"), "control");
        for (const each of [mutated, ...messages]) {
          expect(server.receive(each).kind).not.toBe("authenticated");
          expect(client.receive(each).kind).not.toBe("authenticated");
        }
      },
    ),
    { numRuns: 2000 },
  );
});

function outcome(clientKeys: ReturnType<typeof keys>, serverKeys: typeof clientKeys): string {
  const client = new ClientHandshake(one, clientKeys, "data");
  const server = new ServerHandshake(two, serverKeys, "data");
  const proof = messageOf(client.receive(messageOf(server.receive(client.hello))));
  return client.receive(messageOf(server.receive(proof))).kind;
}

test("server: two nodes connect exactly if they share a secret", () => {
  const lists = [["a"], ["a", "b"], ["b", "a"], ["b"], ["b", "c"]];
  for (const client of lists)
    for (const server of lists)
      expect(outcome(keys(...client), keys(...server))).toBe(
        client.some((each) => server.includes(each)) ? "authenticated" : "rejected",
      );
});

test("server: a handshake that is relayed between two TLS sessions is rejected", () => {
  const session = (id: number) => ({ ...keys("s"), binding: Uint8Array.of(id) });
  expect(outcome(session(1), session(1))).toBe("authenticated");
  expect(outcome(session(1), session(2))).toBe("rejected");
});

const member = (text: string) => ({ text, isJoining: false });
const joining = (text: string) => ({ text, isJoining: true });

test.each([
  ["two new nodes with different names", joining("a"), joining("b"), "rejected"],
  ["a new node and a member with another name", joining("a"), member("b"), "rejected"],
  ["a new node and a member with its name", joining("a"), member("a"), "authenticated"],
  ["two members with different names", member("a"), member("b"), "authenticated"],
  ["a new node and a node without a name", joining("a"), undefined, "authenticated"],
])("server: the handshake compares cluster.name (%s)", (_, first, second, kind) => {
  for (const [name, serverName] of [
    [first, second],
    [second, first],
  ]) {
    const client = new ClientHandshake(one, { ...keys("s"), name }, "control");
    const server = new ServerHandshake(two, { ...keys("s"), name: serverName }, "control");
    const result = server.receive(
      messageOf(client.receive(messageOf(server.receive(client.hello)))),
    );
    const expected = kind === "rejected" ? { kind, reason: "cluster-name" } : { kind };
    expect(client.receive(messageOf(result))).toMatchObject(expected);
  }
});
