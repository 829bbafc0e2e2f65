import { expect, test } from "bun:test";
import fc from "fast-check";
import { nodeId } from "../../base/ids.ts";
import { peerHelloBytesMax } from "../../base/limits.ts";
import { Accepting, Dialling, type Identity, type Step } from "./handshake.ts";

const cluster = "cluster-of-the-tests-1";
const level = { levelKnown: 1, levelUsed: 1 };
const one: Identity = { node: nodeId(1), disk: "disk-1xxxxxxxxxxxxxxxx", cluster, ...level };
const two: Identity = { node: nodeId(2), disk: "disk-2xxxxxxxxxxxxxxxx", cluster, ...level };

function said(step: Step): Uint8Array {
  if (!("bytes" in step) || step.bytes === null) throw new Error(`${step.kind} says nothing`);
  return step.bytes;
}

test("server: a handshake makes both sides known in four messages of at most 256 bytes", () => {
  const dialling = new Dialling(one, "s", "control");
  const accepting = new Accepting(two, "s", "control");
  const challenge = said(accepting.take(dialling.hello));
  const proof = said(dialling.take(challenge));
  const welcomed = accepting.take(proof);
  expect(welcomed).toMatchObject({ kind: "known", peer: one });
  expect(dialling.take(said(welcomed))).toMatchObject({ kind: "known", peer: two });
  for (const each of [dialling.hello, challenge, proof, said(welcomed)])
    expect(each.byteLength).toBeLessThanOrEqual(peerHelloBytesMax);
});

test("server: whoever sends back what it was sent proves nothing", () => {
  const honest = new Dialling(one, "s", "control");
  const accepting = new Accepting(two, "s", "control");
  // The mirror has no secret: it answers a hello by dialling the same node, and hands everything on.
  const challenge = said(accepting.take(new Dialling(one, "", "control").hello));
  const proof = said(honest.take(challenge));
  expect(accepting.take(proof)).toMatchObject({ kind: "refused", why: "secret" });
});

test("server: a welcome without the secret is refused", () => {
  const dialling = new Dialling(one, "s", "control");
  const thief = new Accepting(two, "guess", "control");
  dialling.take(said(thief.take(dialling.hello)));
  const other = new Dialling(one, "guess", "control");
  const fooled = new Accepting(two, "guess", "control");
  const welcome = said(fooled.take(said(other.take(said(fooled.take(other.hello))))));
  expect(dialling.take(welcome)).toMatchObject({ kind: "refused", why: "secret" });
});

test("server: any bytes end a handshake or take it on, and never throw", () => {
  const good = new Dialling(one, "s", "control").hello;
  fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ minLength: 1, maxLength: peerHelloBytesMax }), { maxLength: 3 }),
      fc.nat(good.byteLength - 1),
      fc.nat(255),
      (messages, at, byte) => {
        const bent = new Uint8Array(good);
        bent[at] = byte;
        const accepting = new Accepting(two, "s", "control");
        const dialling = new Dialling(one, "s", "control");
        for (const each of [bent, ...messages]) {
          expect(accepting.take(each).kind).not.toBe("known");
          expect(dialling.take(each).kind).not.toBe("known");
        }
      },
    ),
    { numRuns: 2000 },
  );
});
