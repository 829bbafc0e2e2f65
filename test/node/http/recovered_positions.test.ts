// Readers that keep their own position, across a recovery that loses records and reuses their offsets.

import { expect, test } from "bun:test";
import { cpSync, rmSync } from "node:fs";
import { Client } from "../../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { get, send, slugOf, startHttp } from "./http.ts";

test("recover: no reader skips the records that have got the offsets of lost ones", async () => {
  await using cleanup = new AsyncDisposableStack();
  const backup = cleanup.adopt(scratchDir("backup"), removeScratchDir);
  const { server, base } = cleanup.adopt(await startHttp(), (node) => node.server.dispose());
  const url = () => `${base()}/v1/topics/events/records`;
  const write = async (...values: string[]) =>
    expect(
      (await send(url(), "POST", { records: values.map((value) => ({ value })) })).status,
    ).toBe(200);
  const read = (from: string) => get(`${url()}?${new URLSearchParams({ from }).toString()}`);
  const valuesOf = (records: readonly { value: unknown }[]) =>
    records.map(({ value }) =>
      value instanceof Uint8Array ? Buffer.from(value).toString() : value,
    );

  await write("kept");
  const early = (await read("earliest")).body.next;
  await server.stop();
  cpSync(server.dataDir, backup, { recursive: true });
  await server.start();
  await write("lost");
  const late = (await read(early)).body.next;
  const client = cleanup.use(new Client({ bootstrap: [server.address], retryMs: 60_000 }));
  const options = { onOutOfRange: "earliest", onRetry() {} } as const;
  const running = client.consumer([{ topic: "events", from: { offset: 1 } }], options);
  const batches = running[Symbol.asyncIterator]();
  const leaderEpoch = (await batches.next()).value?.leaderEpoch ?? -1;

  await server.kill9();
  rmSync(server.dataDir, { recursive: true });
  const settings = ["--set", `server.data_dir=${server.dataDir}`, "--set", "server.node_id=1"];
  expect(await cli(["recover", ...settings, "--from", backup, "--yes"])).toMatchObject({ code: 0 });
  await server.start();
  await write("new 1", "new 2");
  const expected = ["new 1", "new 2"];

  expect(valuesOf((await read(early)).body.records)).toEqual(expected);
  const lost = await read(late);
  expect([lost.status, slugOf(lost)]).toEqual([410, "position-lost"]);
  const resumed = (await read(lost.body.resumeFrom)).body;
  expect(valuesOf(resumed.records)).toEqual(expected);
  expect((await read(resumed.next)).body).toMatchObject({ records: [], atEnd: true });
  const consume = (from: string) =>
    cli(["consume", "events", "--raw", "--from", from, "-b", server.address]);
  const rejected = await consume(late);
  expect(rejected).toMatchObject({ code: 1, out: "" });
  expect(rejected.err).toContain(`--from ${lost.body.resumeFrom}`);
  expect((await consume(lost.body.resumeFrom)).out).toContain("new 1");
  const ofAnotherRecovery = await read(resumed.next.replace(/\..*/, ".other1"));
  expect([slugOf(ofAnotherRecovery), ofAnotherRecovery.body.resumeFrom]).toEqual([
    "position-lost",
    undefined,
  ]);

  expect(valuesOf((await batches.next()).value?.records ?? [])).toEqual(expected);
  const saved = client.consumer([{ topic: "events", from: { offset: 2, leaderEpoch } }]);
  await expect(Array.fromAsync(saved)).rejects.toThrow(/lost the records from offset 1 on/);
}, 60_000);
