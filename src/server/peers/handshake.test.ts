import { expect, test } from "bun:test";
import fc from "fast-check";
import { nodeId } from "../../base/ids.ts";
import { peerHelloBytesMax } from "../../base/limits.ts";
import { Accepting, Dialling, type Identity, type Step } from "./handshake.ts";

const cluster = "cluster-of-the-tests-1";
const level = { levelKnown: 1, levelUsed: 1 };
const one: Identity = { node: nodeId(1), disk: "disk-1xxxxxxxxxxxxxxxx", cluster, ...level };
const two: Identity = { node: nodeId(2), disk: "disk-2xxxxxxxxxxxxxxxx", cluster, ...level };

function messageOf(step: Step): Uint8Array {
  if (!("bytes" in step) || step.bytes === null) throw new Error(`${step.kind} has no message`);
  return step.bytes;
}

test("server: the handshake authenticates both sides in four messages of at most 256 bytes", () => {
  const client = new Dialling(one, "s", "control");
  const server = new Accepting(two, "s", "control");
  const challenge = messageOf(server.take(client.hello));
  const proof = messageOf(client.take(challenge));
  const accepted = server.take(proof);
  expect(accepted).toMatchObject({ kind: "authenticated", peer: one });
  expect(client.take(messageOf(accepted))).toMatchObject({ kind: "authenticated", peer: two });
  for (const each of [client.hello, challenge, proof, messageOf(accepted)])
    expect(each.byteLength).toBeLessThanOrEqual(peerHelloBytesMax);
});

test("server: a proof relayed from another handshake is rejected", () => {
  const honest = new Dialling(one, "s", "control");
  const server = new Accepting(two, "s", "control");
  // The attacker has no secret. It opens its own connection and relays the challenge and proof.
  const challenge = messageOf(server.take(new Dialling(one, "", "control").hello));
  const proof = messageOf(honest.take(challenge));
  expect(server.take(proof)).toMatchObject({ kind: "rejected", reason: "secret" });
});

test("server: a welcome signed with the wrong secret is rejected", () => {
  const client = new Dialling(one, "s", "control");
  const impostor = new Accepting(two, "guess", "control");
  client.take(messageOf(impostor.take(client.hello)));
  const other = new Dialling(one, "guess", "control");
  const accomplice = new Accepting(two, "guess", "control");
  const welcome = messageOf(
    accomplice.take(messageOf(other.take(messageOf(accomplice.take(other.hello))))),
  );
  expect(client.take(welcome)).toMatchObject({ kind: "rejected", reason: "secret" });
});

test("server: arbitrary bytes never authenticate and never throw", () => {
  const hello = new Dialling(one, "s", "control").hello;
  fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ minLength: 1, maxLength: peerHelloBytesMax }), { maxLength: 3 }),
      fc.nat(hello.byteLength - 1),
      fc.nat(255),
      (messages, at, byte) => {
        const mutated = new Uint8Array(hello);
        mutated[at] = byte;
        const server = new Accepting(two, "s", "control");
        const client = new Dialling(one, "s", "control");
        for (const each of [mutated, ...messages]) {
          expect(server.take(each).kind).not.toBe("authenticated");
          expect(client.take(each).kind).not.toBe("authenticated");
        }
      },
    ),
    { numRuns: 2000 },
  );
});
