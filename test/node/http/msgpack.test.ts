// MessagePack bodies. The hex literals follow the specification, and no library has encoded them.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Packr } from "msgpackr/index-no-eval";
import { kcat } from "../../harness/tools/kcat.ts";
import { get, type HttpServer, send, slugOf, startHttp } from "./http.ts";

const packed = { "content-type": "application/vnd.msgpack" };
const packr = new Packr({ useRecords: false });

let node: HttpServer;
let url: string;

beforeAll(async () => {
  node = await startHttp({ kafka: { "log.retention.ms": -1 } });
  await send(`${node.base()}/v1/topics`, "POST", { name: "packed" });
  url = `${node.base()}/v1/topics/packed/records`;
});

afterAll(() => node.server.dispose());

test("[system] http: MessagePack preserves binary keys, values and headers", async () => {
  // {"key": bin 00 ff, "value": bin fe 0a, "headers": [{"key": "h", "value": bin 80}], "timestamp": 2^40}
  const body = Buffer.from(
    "84" +
      "a36b6579c40200ff" +
      "a576616c7565c402fe0a" +
      "a7686561646572739182a36b6579a168a576616c7565c40180" +
      "a974696d657374616d70cf0000010000000000",
    "hex",
  );
  const sent = await send(url, "POST", body, packed);
  const timestamp = new Date(2 ** 40).toISOString();
  expect([sent.status, sent.body]).toEqual([
    200,
    { offsets: [{ partition: 0, offset: 0, timestamp }] },
  ]);
  const stored = await kcat(node.server.address, ["-C", "-t", "packed", "-eq", "-f", "%k%s"]);
  expect(stored.toString("hex")).toBe("00fffe0a");
  for (const accept of ["application/vnd.msgpack", "application/msgpack"]) {
    const reply = await fetch(url, { headers: { accept } });
    expect(reply.headers.get("content-type")).toBe(accept);
    const { records, next } = packr.unpack(new Uint8Array(await reply.arrayBuffer()));
    const record = { partition: 0, offset: 0, timestamp, key: Buffer.from([0, 0xff]) };
    const headers = [{ key: "h", value: Buffer.from([0x80]) }];
    expect(records).toEqual([{ ...record, value: Buffer.from([0xfe, 0x0a]), headers }]);
    expect(next).toBe(reply.headers.get("pyralog-next"));
  }
});

test("http: a MessagePack page can be produced unchanged", async () => {
  await send(`${node.base()}/v1/topics`, "POST", { name: "echo" });
  const url = `${node.base()}/v1/topics/echo/records`;
  const bytes = Buffer.from([0, 0xff]);
  const record = { key: bytes, value: bytes, headers: [{ key: "h", value: bytes }] };
  await send(url, "POST", packr.pack(record), packed);
  const page = await fetch(`${url}?limit=1`, { headers: { accept: "application/msgpack" } });
  const sent = await send(
    url,
    "POST",
    await page.arrayBuffer().then((bytes) => Buffer.from(bytes)),
    packed,
  );
  expect(sent.status).toBe(200);
  const [first, again] = (await get(url)).body.records;
  expect({ ...again, offset: 0 }).toEqual(first);
});

test("http: invalid MessagePack records are rejected and nothing is stored", async () => {
  const before = (await get(url)).body.next;
  const value = Buffer.from("x");
  const invalidBodies: readonly (readonly [string, Uint8Array])[] = [
    ["nothing", Buffer.alloc(0)],
    ["truncated", packr.pack({ value }).subarray(0, -1)],
    ["more than one", Buffer.concat([packr.pack({ value }), packr.pack({ value })])],
    ["a bare list", packr.pack([{ value }])],
    [
      "invalid UTF-8",
      Buffer.from("82a576616c7565c0a76865616465727391" + "81a36b6579a2fffe", "hex"),
    ],
    ["deep", Buffer.alloc(1_000_000, 0x91)],
    ["a list longer than the body", Buffer.from("81a77265636f726473ddffffffff", "hex")],
    ["a string value", packr.pack({ value: "x" })],
    ["a number", packr.pack({ records: [{ value }, { value: 1 }] })],
    ["no value", packr.pack({ key: value })],
    ["an unknown field", packr.pack({ value, keys: value })],
    ["no records", packr.pack({ records: [] })],
    ["the timestamp extension", Buffer.from("81a576616c7565d6ff00000000", "hex")],
    ["msgpackr's bundled strings extension", Buffer.from("bundled strings", "hex")],
    // msgpackr's proprietary record extension.
    ["a private type", Buffer.from("d4724091a576616c756501", "hex")],
  ];
  for (const [label, body] of invalidBodies) {
    const rejected = await send(url, "POST", body, packed);
    expect([label, rejected.status, slugOf(rejected)]).toEqual([label, 422, "validation"]);
  }
  expect((await get(url)).body.next).toBe(before);
});
