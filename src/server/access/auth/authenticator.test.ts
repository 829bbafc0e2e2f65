import { heapStats } from "bun:jsc";
import { afterEach, expect, jest, spyOn, test } from "bun:test";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { startIssuer } from "../../../../test/harness/servers/oidc_issuer.ts";
import { AddressBudget } from "../../../limits/address_budget.ts";
import { gatewayRequestBytes, loginWaitMsMax } from "../../../limits/limits.ts";
import { type SaslMechanism, scramMechanisms } from "../../../contracts/access/sasl.ts";
import { Users } from "../../../core/metadata/metadata.ts";
import { Authenticator, invalidCredentials } from "./authenticator.ts";
import type { Login } from "./identity.ts";
import { SaslSession } from "./sasl_session.ts";
import * as scram from "./scram.ts";

const { newUser } = scram;

const users = new Users();
users.set(await newUser("alice", "right"));
const alice = { clientAddress: "10.0.0.1", mechanism: "PLAIN", user: "alice" };

const cachedMax = 1000;

function oidcOf(issuer: string) {
  return { issuer, audience: "a", audienceClaim: "aud", jwksUrl: null, principalClaim: "sub" };
}

function create(
  issuer = "",
  memory = new AddressBudget(2 ** 30),
  secrets = ["t"],
  mechanisms: readonly SaslMechanism[] = ["PLAIN"],
): Authenticator {
  return new Authenticator({
    users,
    mechanisms,
    oidc: oidcOf(issuer),
    clusterSecrets: () => secrets,
    decoySecret: () => "s",
    memory,
    cachedMax,
    log: { warn() {} },
    onLogin() {},
  });
}

afterEach(() => jest.restoreAllMocks());

test("auth: a cached login does not keep the header that carried its token", async () => {
  const authenticator = create();
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  const attempt = { ...alice, mechanism: "Session", user: "" };
  const clock = spyOn(Date, "now");
  const before = heapSize();
  for (let now = 0; now < 200; now += 1) {
    clock.mockReturnValue(now);
    const header = `${authenticator.startSession("alice")?.token} ${"x".repeat(200_000)}`;
    const [token = ""] = header.split(" ", 1);
    expect((await authenticator.checkSession(attempt, token)).kind).toBe("accepted");
  }
  expect(heapSize() - before).toBeLessThan(10e6);
  expect(authenticator.startSession("alice")).not.toBeNull();
});

test("auth: a login does not keep the message that named its user", async () => {
  const authenticator = create();
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  // The engine copies a very short slice by itself.
  const name = "orders-service-in-eu-west";
  users.set(await newUser(name, "right"));
  const logins = [] as Login[];
  const before = heapSize();
  for (let i = 0; i < 10; i += 1) {
    const user = Buffer.alloc(2e6, name).toString().slice(0, name.length);
    const attempt = { clientAddress: `10.0.1.${i}`, mechanism: `uncached ${i}`, user };
    logins.push(await authenticator.checkPassword(attempt, "right"));
  }
  expect(heapSize() - before).toBeLessThan(10e6);
  expect(logins.filter(({ kind }) => kind === "accepted")).toHaveLength(10);
});

/** Stops the clock. The function advances it, and lets the queue run what is due. */
function stopClock(): (ms: number) => Promise<void> {
  const clock = spyOn(performance, "now").mockReturnValue(0);
  spyOn(scram, "isPasswordValid").mockImplementation(async (_, __, text) => text === "right");
  return async (ms) => {
    clock.mockReturnValue(performance.now() + ms);
    await Bun.sleep(120);
  };
}

const kindsOf = (logins: readonly Promise<Login>[]) =>
  logins.map((login) => (Bun.peek(login) as Partial<Login>).kind ?? "waiting");
const repeat = (count: number, kind: string) => new Array<string>(count).fill(kind);
/** The failures of one user that wait for nothing. */
const burst = 11;

test.each(["password", "cached password", "SCRAM proof"])(
  "auth: right and wrong attempts wait alike, and the right one succeeds (%s)",
  async (kind) => {
    const advance = stopClock();
    const authenticator = create();
    const [mechanism] = scramMechanisms;
    const check = (text: string, attempt = alice) =>
      kind === "SCRAM proof"
        ? authenticator.checkProof(attempt, () =>
            text === "right" ? authenticator.loginOf(attempt, mechanism) : invalidCredentials,
          )
        : authenticator.checkPassword(attempt, text);
    if (kind === "cached password") await check("right");
    const wrong = Array.from({ length: burst + 1 }, (_, i) => `wrong ${i}`);
    const logins = [...wrong, "right"].map((each) => check(each));
    await advance(0);
    expect(kindsOf(logins)).toEqual([...repeat(burst, "rejected"), "waiting", "waiting"] as never);
    expect((await check("right", { ...alice, clientAddress: "10.0.0.2" })).kind).toBe("accepted");
    expect((await check("wrong", { ...alice, user: "bob" })).kind).toBe("rejected");
    await advance(1000);
    expect(kindsOf(logins).slice(burst)).toEqual(["rejected", "waiting"]);
    await advance(1000);
    expect(kindsOf(logins).at(-1)).toBe("accepted");
  },
);

test("auth: clients that repeat one outdated password delay no other", async () => {
  stopClock();
  const authenticator = create();
  for (let i = 0; i < 100; i += 1) await authenticator.checkPassword(alice, "outdated");
  expect((await authenticator.checkPassword(alice, "right")).kind).toBe("accepted");
});

test("auth: trying many user names pauses the address", async () => {
  const advance = stopClock();
  const authenticator = create();
  for (let i = 0; i <= 200; i += 1)
    await authenticator.checkPassword({ ...alice, user: `${i}` }, "x");
  const login = authenticator.checkPassword(alice, "right");
  await advance(0);
  expect(kindsOf([login])).toEqual(["waiting"]);
  await advance(50);
  expect(kindsOf([login])).toEqual(["accepted"]);
});

test("auth: a login that waits too long ends without an error that clients treat as fatal", async () => {
  stopClock();
  const memory = new AddressBudget(2 ** 30);
  const authenticator = create("", memory);
  for (let i = 0; i < burst; i += 1) await authenticator.checkPassword(alice, `${i}`);
  const options = { authenticator, mechanisms: ["PLAIN"], sessionMsMax: 0 } as const;
  const session = new SaslSession(options, alice.clientAddress);
  session.handshake("PLAIN", 1);
  const timers = spyOn(globalThis, "setTimeout");
  const response = session.authenticate(Buffer.from("\0alice\0right"), 100);
  const [expire, , result] = timers.mock.calls.find(([, ms]) => ms === loginWaitMsMax) ?? [];
  (expire as (result: unknown) => void)(result);
  expect([await response, memory.used]).toEqual([null, 0]);
});

test("auth: a flood of passwords delays another address by one check", async () => {
  const hashes = spyOn(scram, "isPasswordValid").mockResolvedValue(false);
  const authenticator = create();
  const flood = Array.from({ length: burst }, (_, i) => authenticator.checkPassword(alice, `${i}`));
  await authenticator.checkPassword({ ...alice, clientAddress: "10.0.0.2" }, "other");
  await Promise.all(flood);
  expect(hashes.mock.calls.findIndex((call) => call[2] === "other")).toBe(1);
});

test("auth: requests that wait for a check or for the delay are charged to their address", async () => {
  const memory = new AddressBudget(10 * gatewayRequestBytes);
  const authenticator = create("", memory);
  const other = authenticator.checkPassword({ ...alice, clientAddress: "10.0.0.2" }, "right");
  const logins = Array.from({ length: 100 }, () => authenticator.checkPassword(alice, "right"));
  expect(memory.used).toBe(memory.capacity);
  expect((await other).kind).toBe("accepted");
  expect((await Promise.all(logins)).filter(({ kind }) => kind === "accepted")).toHaveLength(9);
  const delays = Array.from({ length: 100 }, () => authenticator.delayFailure(alice));
  expect([memory.used, memory.evictions]).toEqual([memory.capacity, 91 + 90]);
  await Promise.all(delays);
  expect(memory.used).toBe(0);
});

test.each([
  ["PLAIN", "\0alice\0"],
  ["OAUTHBEARER", "n,,\u0001auth=Bearer "],
] as const)("auth: a waiting %s login is charged for its frame", async (mechanism, prefix) => {
  const memory = new AddressBudget(2 ** 30);
  const options = { authenticator: create("", memory), mechanisms: [mechanism], sessionMsMax: 0 };
  const session = new SaslSession(options, alice.clientAddress);
  session.handshake(mechanism, 1);
  const charges = spyOn(memory, "charge");
  await session.authenticate(Buffer.from(prefix.padEnd(30_000, "x")), 32_000);
  const sizes = new Set(charges.mock.calls.map(([, bytes]) => Math.abs(bytes)));
  expect([[...sizes], memory.used]).toEqual([[96_000], 0]);
});

test("auth: hashes on the data thread are rare, and count as guesses", async () => {
  spyOn(performance, "now").mockReturnValue(0);
  const hashes = spyOn(scram, "isPasswordValidSync");
  const authenticator = create();
  const identify = (password: string, clientAddress = alice.clientAddress) =>
    authenticator.identifyNow({ ...alice, mechanism: "Basic", clientAddress }, password)?.principal;
  expect([identify("right"), identify("right")]).toEqual(["User:alice", "User:alice"]);
  expect(hashes).toHaveBeenCalledTimes(1);
  for (let i = 0; i < burst; i += 1) expect(identify(`wrong ${i}`)).toBeUndefined();
  expect(identify("right")).toBeUndefined();
  for (let i = 0; i < 100; i += 1) expect(identify("wrong", `10.0.1.${i}`)).toBeUndefined();
  expect(hashes).toHaveBeenCalledTimes(9);
  expect(identify("right", "10.0.0.2")).toBe("User:alice");
});

test("auth: guesses that only identify a connection do not reveal the right password", async () => {
  spyOn(performance, "now").mockReturnValue(0);
  const authenticator = create();
  const basic = { ...alice, mechanism: "Basic" };
  await authenticator.checkPassword({ ...basic, clientAddress: "10.0.0.2" }, "right");
  // Many clients with one outdated password make one guess.
  for (let i = 0; i < 100; i += 1) authenticator.identifyNow(basic, "outdated");
  expect(authenticator.identifyNow(basic, "right")).not.toBeNull();
  for (let i = 0; i < 100; i += 1) authenticator.identifyNow(basic, `wrong${i}`);
  expect(authenticator.identifyNow(basic, "right")).toBeNull();
});

test("auth: a flood of tokens costs a failing issuer one request, whose redirect is not followed", async () => {
  spyOn(performance, "now").mockReturnValue(0);
  let requests = 0;
  using issuer = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: () => Response.redirect(`/${(requests += 1)}`),
  });
  const authenticator = create(issuer.url.href);
  const check = (i: number) =>
    authenticator.checkToken({ ...alice, user: "" }, `${btoa('{"alg":"RS256"}')}.e30.${1000 + i}`);
  await Promise.all(Array.from({ length: 300 }, (_, i) => check(i)));
  expect(await check(0)).toEqual({ kind: "unavailable", reason: "the OIDC issuer is unreachable" });
  expect(requests).toBe(1);
});

test("auth: another client's unknown key does not get the issuer's new key rejected", async () => {
  const [old, next] = await Promise.all([generateKeyPair("ES256"), generateKeyPair("ES256")]);
  const keys = [{ ...(await exportJWK(old.publicKey)), kid: "old" }];
  using issuer = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: ({ url }) => Response.json({ jwks_uri: new URL("/keys", url), keys }),
  });
  const authenticator = create(issuer.url.href);
  const check = async (kid: string) => {
    const claims = { iss: issuer.url.href, aud: "a", sub: "alice", exp: 2 ** 32 };
    const token = new SignJWT(claims).setProtectedHeader({ alg: "ES256", kid });
    return (await authenticator.checkToken(alice, await token.sign(next.privateKey))).kind;
  };
  const wall = spyOn(Date, "now");
  const monotonic = spyOn(performance, "now");
  for (const clock of [wall, monotonic]) clock.mockReturnValue(0);
  expect(await check("forged")).toBe("rejected");
  keys.push({ ...(await exportJWK(next.publicKey)), kid: "next" });
  expect(await check("next")).toBe("unavailable");
  for (const clock of [wall, monotonic]) clock.mockReturnValue(5000);
  expect(await check("next")).toBe("accepted");
});

test("auth: signatures and passwords are checked one at a time", async () => {
  const issuer = await startIssuer();
  try {
    const authenticator = create(issuer.url);
    const tokens = await Promise.all(
      Array.from({ length: 21 }, (_, jti) => issuer.token({ aud: "a", jti })),
    );
    const check = (clientAddress: string, token = "") =>
      authenticator.checkToken({ clientAddress, mechanism: "Bearer", user: "" }, token);
    expect((await check("10.0.0.2", tokens.pop())).kind).toBe("accepted");
    const hashed = Promise.withResolvers<boolean>();
    spyOn(scram, "isPasswordValid").mockReturnValue(hashed.promise);
    const verify = spyOn(crypto.subtle, "verify");
    const password = authenticator.checkPassword(alice, "right");
    const logins = tokens.map((token) => check("10.0.0.2", token));
    // The keys are cached, so every token has reached the queue by then.
    await new Promise(setImmediate);
    expect(verify).not.toHaveBeenCalled();
    hashed.resolve(true);
    for (const { kind } of await Promise.all([password, ...logins])) expect(kind).toBe("accepted");
  } finally {
    await issuer.stop();
  }
});

test("auth: an issuer that does not respond delays no password", async () => {
  const requested = Promise.withResolvers<void>();
  const response = Promise.withResolvers<Response>();
  using issuer = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: () => (requested.resolve(), response.promise),
  });
  const authenticator = create(issuer.url.href);
  const login = authenticator.checkToken(alice, `${btoa('{"alg":"RS256"}')}.e30.1000`);
  await requested.promise;
  expect((await authenticator.checkPassword(alice, "right")).kind).toBe("accepted");
  expect(Bun.peek.status(login)).toBe("pending");
  response.resolve(new Response(null, { status: 500 }));
  expect((await login).kind).toBe("unavailable");
});

test("auth: a session survives a snapshot only if that has the user's credentials", async () => {
  const image = new Users();
  const original = await newUser("dave", "stolen");
  image.set(original);
  const incarnation = image.incarnationOf("dave");
  const survives = [original, await newUser("dave", "new")].map((user) => {
    image.beginSnapshot();
    image.set(user);
    image.endSnapshot();
    return image.incarnationOf("dave") === incarnation;
  });
  expect(survives).toEqual([true, false]);
});

test("auth: a session survives a password change, but not a deletion and a new user of that name", async () => {
  users.set(await newUser("bob", "stolen"));
  const login = await create().checkPassword({ ...alice, user: "bob" }, "stolen");
  const isValid = () => login.kind === "accepted" && login.identity.isValid();
  const replacement = await newUser("bob", "new");
  users.set(replacement);
  expect(isValid()).toBe(true);
  users.set({ name: "bob", credentials: [] });
  users.set(replacement);
  expect(isValid()).toBe(false);
});

test("auth: a session works on another node, until it expires or the password changes", async () => {
  users.set(await newUser("carol.x", "first"));
  const attempt = { clientAddress: "10.0.0.1", mechanism: "Session", user: "" };
  const check = (text: string) => create().checkSession(attempt, text);
  const { token = "", expiresAt = 0 } = create().startSession("carol.x") ?? {};
  const login = await check(token);
  expect(login).toMatchObject({ identity: { principal: "User:carol.x", expiresAt } });
  const [user, , signature] = token.split(".");
  const other = Buffer.from("alice").toString("base64url");
  for (const forged of [`${other}.${expiresAt}.${signature}`, `${user}.9e15.${signature}`, ""])
    expect((await check(forged)).kind).toBe("rejected");
  const clock = spyOn(Date, "now").mockReturnValue(expiresAt);
  expect((await check(token)).kind).toBe("rejected");
  clock.mockRestore();
  users.set(await newUser("carol.x", "second"));
  expect(login.kind === "accepted" && login.identity.isValid()).toBe(false);
  expect((await check(token)).kind).toBe("rejected");
});

test("auth: the credential of a disabled mechanism keeps no password or session alive", async () => {
  const authenticator = create("", undefined, undefined, ["SCRAM-SHA-512"]);
  const [old, changed] = await Promise.all([newUser("erin", "old"), newUser("erin", "new")]);
  const unused = old.credentials.slice(0, 1);
  const attempt = { ...alice, user: "erin" };
  users.set(old);
  const { token = "" } = authenticator.startSession("erin") ?? {};
  const accepted = async () => {
    const logins = await Promise.all([
      authenticator.checkPassword(attempt, "old"),
      authenticator.checkPassword(attempt, "new"),
      authenticator.checkSession({ ...alice, user: "" }, token),
    ]);
    return logins.map(({ kind }) => kind === "accepted");
  };
  expect(await accepted()).toEqual([true, false, true]);
  users.set({ name: "erin", credentials: [...unused, ...changed.credentials.slice(1)] });
  expect(await accepted()).toEqual([false, true, false]);
  users.set({ name: "erin", credentials: unused });
  expect(await accepted()).toEqual([false, false, false]);
});

test("auth: deleting a credential ends its logins for good, and no others", async () => {
  const user = await newUser("frank", "any");
  users.set(user);
  const logins = scramMechanisms.map((each) => create().loginOf({ ...alice, user: "frank" }, each));
  users.set({ name: "frank", credentials: user.credentials.slice(0, 1) });
  users.set(user);
  expect(logins.map(({ identity }) => identity.isValid())).toEqual([true, false]);
});

test("auth: a session ends as soon as the cluster secret that signed it is removed", async () => {
  const secrets = ["old"];
  const authenticator = create("", undefined, secrets);
  const { token = "" } = authenticator.startSession("alice") ?? {};
  const check = () =>
    authenticator.checkSession({ ...alice, mechanism: "Session", user: "" }, token);
  secrets.unshift("new");
  const login = await check();
  const isValid = () => login.kind === "accepted" && login.identity.isValid();
  expect(isValid()).toBe(true);
  secrets.pop();
  expect([isValid(), (await check()).kind]).toEqual([false, "rejected"]);
});

test("scram: a first message may have the longest name, but no padding for the connection to keep", () => {
  const name = "=2C".repeat(255);
  expect(scram.parseClientFirst(`n,a=${name},n=${name},r=${"r".repeat(400)}`)).not.toBeNull();
  expect(scram.parseClientFirst(`n,,n=alice,r=${"r".repeat(3000)}`)).toBeNull();
});

test("auth: a password that is changed while it is being hashed is rejected", async () => {
  const changed = await newUser("carol", "new");
  users.set(await newUser("carol", "old"));
  spyOn(scram, "isPasswordValid").mockImplementation(() => {
    users.set(changed);
    return Promise.resolve(true);
  });
  expect(await create().checkPassword({ ...alice, user: "carol" }, "old")).toBe(invalidCredentials);
});

test("auth: a login outlasts a password change, but can no longer start a session", async () => {
  users.set(await newUser("dave", "old"));
  const login = await create().checkPassword({ ...alice, user: "dave" }, "old");
  const state = () =>
    login.kind === "accepted" && [login.identity.isValid(), login.identity.isPasswordCurrent?.()];
  expect(state()).toEqual([true, true]);
  users.set(await newUser("dave", "new"));
  expect(state()).toEqual([true, false]);
});

test("auth: the cache keeps only the newest logins", async () => {
  const authenticator = create();
  const attempt = { ...alice, mechanism: "Session", user: "" };
  const start = Date.now();
  const clock = spyOn(Date, "now");
  const tokens = Array.from({ length: cachedMax + 1 }, (_, i) => {
    clock.mockReturnValue(start + i);
    return authenticator.startSession("alice")?.token ?? "";
  });
  for (const token of tokens) await authenticator.checkSession(attempt, token);
  const isCached = (token: string) => authenticator.identifyNow(attempt, token) !== null;
  expect(tokens.slice(0, 2).map(isCached)).toEqual([false, true]);
});
