// Which changes of the metadata and of the cluster secret end a signed link.

import { expect, test } from "bun:test";
import { buildImage, MetadataFixture, snapshotOf } from "../../../src/core/metadata/fixture.ts";
import { anonymousIdentity, expiringIdentity } from "../../../src/server/access/auth/identity.ts";
import { Links } from "../../../src/server/access/auth/links.ts";

const maker = expiringIdentity("User:shop", "Bearer", Infinity);

async function setUp(identity = maker) {
  const fixture = new MetadataFixture();
  const before = buildImage(fixture.settings, snapshotOf(fixture.image));
  fixture.run({ kind: "set-link-key", secret: "first", replaces: false });
  const secrets = ["old"];
  const links = new Links(fixture.image, () => secrets);
  const token = (await links.sign(identity, { topic: "orders" }, 60_000))?.token ?? "";
  const check = async (by = links, requiresLogin = true) =>
    (await by.verify(token, requiresLogin)).kind;
  return { fixture, before, secrets, check };
}

test("links: another node accepts a link once it has the key, also from a snapshot", async () => {
  const { fixture, before, secrets, check } = await setUp();
  expect(await check(new Links(before, () => secrets))).toBe("unavailable");
  const after = buildImage(fixture.settings, snapshotOf(fixture.image));
  expect(await check(new Links(after, () => secrets))).toBe("link");
});

test("links: the first key wins, and only a replacement ends its links", async () => {
  const { fixture, check } = await setUp();
  fixture.run({ kind: "set-link-key", secret: "second", replaces: false });
  expect(await check()).toBe("link");
  fixture.run({ kind: "set-link-key", secret: "third", replaces: true });
  expect(await check()).toBe("rejected");
});

test("links: a link lasts through a rotation of the cluster secret until the old one is removed", async () => {
  const { secrets, check } = await setUp();
  secrets.unshift("new");
  expect(await check()).toBe("link");
  secrets.pop();
  expect(await check()).toBe("rejected");
});

test("links: a link that was made without a login fails where one is required", async () => {
  const { check } = await setUp(anonymousIdentity);
  expect([await check(undefined, false), await check()]).toEqual(["link", "rejected"]);
});
