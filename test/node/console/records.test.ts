// The record browser and the produce form neither lose, hide nor change a record.

import { afterAll, afterEach, beforeAll, expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { Kafka, logLevel, Partitioners } from "kafkajs";
import type { Browser } from "playwright-core";
import { cli } from "../../harness/process/cli.ts";
import { get, type HttpServer, send, startHttp } from "../http/http.ts";
import { pythonPath, runLines } from "../registry/tools.ts";
import { ConsolePage, launch } from "./browser.ts";

let browser: Browser;
let node: HttpServer;
let base: string;
let ui: ConsolePage;

const pretty = '{\n  "id": 1.10\n}\n';
const rows = () => ui.page.getByRole("table", { name: "Records" });
const topRow = (index = 0) => rows().locator(`[aria-rowindex='${index + 2}']`);
const create = (name: string, partitions = 1) =>
  send(`${base}/v1/topics`, "POST", { name, partitions, config: { "retention.ms": -1 } });

async function write(topic: string, records: readonly object[], query = ""): Promise<void> {
  const { status } = await send(`${base}/v1/topics/${topic}/records${query}`, "POST", { records });
  expect(status).toBe(200);
}

async function storedIn(topic: string): Promise<object[]> {
  const { body } = await get(
    `${base}/v1/topics/${topic}/records?keyFormat=base64&valueFormat=base64`,
  );
  return body.records;
}

async function save(button: string): Promise<string> {
  const [file] = await Promise.all([ui.page.waitForEvent("download"), ui.click(button)]);
  return file.path();
}

beforeAll(async () => {
  [browser, node] = await Promise.all([launch(), startHttp()]);
  base = node.base();
  ui = await ConsolePage.open(browser, base, "/console", "Asia/Kolkata");
}, 600_000);

afterEach(() => expect(ui.errors.splice(0)).toEqual([]));

afterAll(() => Promise.all([browser.close(), node.server.dispose()]));

test("console: a paused tail continues where it stopped, and shows a record with an old timestamp", async () => {
  const numbered = (from: number, length: number) =>
    Array.from({ length }, (_, i) => ({ partition: i % 2, value: from + i }));
  await create("tail", 3);
  await write("tail", numbered(0, 100));
  await ui.go("/topics/tail?from=live");
  await ui.see("100 records · 0 arrived");
  await ui.click("Pause");
  await write("tail", numbered(100, 150));
  await ui.click("Resume");
  await ui.see("250 records · 150 arrived");
  await write("tail", [{ partition: 2, value: "late", timestamp: Date.now() - 60_000 }]);
  await ui.see("late", topRow());
  expect(await ui.page.getByText("skipped").count()).toBe(0);
  await write(
    "tail",
    numbered(250, 300).map((each) => ({ ...each, partition: 0 })),
  );
  await ui.see("50 skipped");
});

test("console: late records do not hide the current ones before them", async () => {
  const at = (partition: number, length: number, value: string, ageMs: number) =>
    Array.from({ length }, () => ({ partition, value, timestamp: Date.now() - ageMs }));
  await create("late", 2);
  // The late records fill the first page of their partition.
  await write("late", [
    ...at(0, 40, "older", 10_000),
    ...at(1, 5, "current", 0),
    ...at(1, 14, "late", 60_000),
  ]);
  await ui.go("/topics/late?limit=20");
  await ui.see("current", topRow(14));
  const values = await rows().locator("td:last-child").allInnerTexts();
  expect(values.join()).toBe(`${"late,".repeat(14)}${"current,".repeat(5)}older`);
});

test("console: the form stores a record once, and does not create its topic again", async () => {
  await create("once");
  await ui.go("/topics/once");
  await ui.click("Produce");
  await ui.fill({ Value: "paid" });
  await ui.page.route(/once\/records/, (route) => route.fetch().then(() => route.abort()), {
    times: 1,
  });
  await ui.click("Produce");
  await ui.see("Cannot reach the node");
  await ui.scope.locator("form").evaluate((form: HTMLFormElement) => {
    form.requestSubmit();
    form.requestSubmit();
  });
  await ui.see("at offset 0", ui.page.locator("#toasts"));
  expect(await storedIn("once")).toHaveLength(1);

  // The page must not notice the deletion first.
  await ui.page.setViewportSize({ width: 1366, height: 650 });
  await ui.click("Produce");
  await ui.page.route(
    /once\/records/,
    async (route) => {
      await send(`${base}/v1/topics/once`, "DELETE");
      await route.continue();
    },
    { times: 1 },
  );
  const [response] = await Promise.all([
    ui.page.waitForResponse(/once\/records/),
    ui.click("Produce"),
  ]);
  expect([response.status(), (await get(`${base}/v1/topics/once`)).status]).toEqual([404, 404]);
  await ui.see("No such topic");
});

test("console: an error is in sight in a low window and on a phone", async () => {
  await ui.go("/topics/late");
  for (const [width, height] of [
    [1366, 650],
    [390, 660],
  ] as const) {
    await ui.page.setViewportSize({ width, height });
    await ui.click("Produce");
    await ui.fill({ "Value format": "json", Value: "{" });
    await ui.scope.locator("form").evaluate((form: HTMLFormElement) => form.requestSubmit());
    const isUncovered = await ui.scope.getByRole("alert").evaluate((alert) => {
      const { left, bottom } = alert.getBoundingClientRect();
      return alert.contains(document.elementFromPoint(left + 12, bottom - 4));
    });
    expect(isUncovered).toBe(true);
    await ui.click("Cancel");
  }
  await ui.page.setViewportSize({ width: 1366, height: 860 });
});

test("console: records of a Kafka client are shown, found and downloaded as they are stored", async () => {
  await create("kafka");
  const kafka = new Kafka({ brokers: [node.server.address], logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const messages = [
    { key: " padded ", value: pretty, timestamp: `${Date.UTC(2026, 0, 2, 3, 4, 5)}` },
    { key: Buffer.of(0, 0, 0, 42), value: Buffer.of(0, 0, 0, 0, 99, 255), headers: { trace: "t" } },
    { key: "padded", value: '{"א":"ב","ג":1}' },
    { key: "gone", value: null },
  ];
  await producer.send({ topic: "kafka", messages });
  await producer.disconnect();
  await ui.go("/topics/kafka?from=oldest");
  await ui.see("2026-01-02 08:34:05.000 UTC+5:30", topRow());
  await ui.see("null", topRow(3));
  const lefts = await topRow(2)
    .locator("[class^=json]")
    .evaluateAll((all) => all.map((each) => each.getBoundingClientRect().left));
  expect([lefts.length, lefts]).toEqual([4, lefts.toSorted((a, b) => a - b)]);

  await ui.click("Open record 0:1");
  await ui.see("binary · 6 B");
  expect(await ui.page.locator(".badge", { hasText: "schema" }).count()).toBe(0);
  await ui.page.goBack();
  await ui.click("Open record 0:0");
  await ui.see(`json · ${pretty.length} B`);
  expect(await Bun.file(await save("Download Value")).text()).toBe(pretty);
  await ui.page.goBack();

  for (const [Match, Filter, value] of [
    ["key", " padded ", "1.10"],
    ["bytes", "00 00 00 2a", "63 ff"],
  ] as const) {
    await ui.fill({ Match, Filter });
    await ui.see("Press Enter to apply");
    await ui.page.keyboard.press("Enter");
    await ui.see("1 record ·");
    await ui.see(value, topRow());
  }
  await ui.go("/topics/kafka");
  await ui.see(/^4 records$/);
  expect(await ui.page.getByLabel("Filter").inputValue()).toBe("");
});

test("console: records of Confluent's serializers are decoded, and every export imports again", async () => {
  const script = join(import.meta.dir, "../registry/serializers.py");
  const decoded = ["avro", "json", "protobuf"];
  for (const topic of decoded) await create(topic);
  await runLines(["python3", script, `${base}/registry`, node.server.address], [], {
    PYTHONPATH: pythonPath(),
  });
  for (const topic of [...decoded, "kafka"]) {
    const before = await storedIn(topic);
    await ui.go(`/topics/${topic}`);
    await ui.see(new RegExp(`^${before.length} records$`));
    if (topic !== "kafka")
      for (const row of [0, 1]) await ui.see(/schema \d+\{"value": ?"a gift"\}/, topRow(row));
    const file = await save("Export NDJSON");
    await ui.click("Produce");
    await ui.fill({ Source: "file" });
    // PowerShell saves text as UTF-16.
    const text = `\ufeff${await Bun.file(file).text()}`;
    const copy = { name: "copy", mimeType: "", buffer: Buffer.from(text, "utf16le") };
    await ui.scope.locator("[type=file]").setInputFiles(topic === "json" ? copy : file);
    await ui.scope.locator("[name=valueFormat]:has([value=auto]:checked)").waitFor();
    await ui.submit();
    if (topic === "protobuf") await cli(["import", topic, file, "-b", node.server.address]);
    const copies = topic === "protobuf" ? [before, before, before] : [before, before];
    expect(await storedIn(topic)).toEqual(
      copies.flat().map((each, offset) => ({ ...each, offset })),
    );
  }
  await ui.go("/schemas/protobuf-value");
  await ui.see("message Order");
}, 600_000);

test("console: an Avro key is found as the table shows it", async () => {
  const schema = { type: "record", name: "Key", fields: [{ name: "id", type: "long" }] };
  await create("keyed", 8);
  await send(`${base}/registry/subjects/keyed-key/versions`, "POST", {
    schema: JSON.stringify(schema),
  });
  await write(
    "keyed",
    [1, 2].map((id) => ({ key: { id }, value: `order ${id}` })),
    "?keySubject=keyed-key",
  );
  await ui.go("/topics/keyed");
  await ui.see('{"id":2}');
  await ui.fill({ Match: "key", Filter: '{"id":2}' });
  await ui.page.keyboard.press("Enter");
  await ui.see("1 record ·");
  await ui.see("order 2", topRow());
});

test("http: a decoded value is written again only with a subject, and an undecoded one as it is", async () => {
  const read = async (topic: string, offset: number) =>
    (await get(`${base}/v1/topics/${topic}/partitions/0/records/${offset}?valueFormat=schema`))
      .body;
  const decoded = await read("avro", 1);
  const binary = await read("kafka", 1);
  expect(binary.valueSchemaError).toBeString();
  await write("kafka", [binary]);
  await write("avro", [decoded], "?valueSubject=avro-value");
  const { body } = await send(`${base}/v1/topics/avro/records`, "POST", decoded);
  expect(body.detail).toContain("Encode it with valueSubject");
});

test("console: the form delays a record, and the topic shows that it waits", async () => {
  await create("later");
  await ui.go("/topics/later");
  await ui.click("Produce");
  await ui.submit({ Value: "call back", Deliver: "delay", Delay: "1w1h30m", ID: "call-7" });
  await ui.see("1 delayed record");
  const { body } = await get(`${base}/v1/topics/later/delayed/call-7`);
  expect(body.value).toBe("call back");
  expect(Math.round((Date.parse(body.deliverAt) - Date.now()) / 1_800_000)).toBe(339);
  await ui.click("Produce");
  await ui.submit({ Value: "1", Deliver: "time", "Local time": "2090-01-02T08:30", ID: "call-7" });
  await ui.see("The record call-7 waits until 2090-01-02 08:30:00.000 UTC+5:30");
  const local = await get(`${base}/v1/topics/later/delayed/call-7`);
  expect(local.body.deliverAt).toBe("2090-01-02T03:00:00.000Z");
  expect(await storedIn("later")).toEqual([]);
});

test("console: waiting records are listed, opened and removed, and a schedule is stopped", async () => {
  const waiting = () => ui.page.getByRole("table", { name: "Waiting records" });
  const countOf = async () => (await get(`${base}/v1/topics/reminders/delayed`)).body.count;
  await create("reminders");
  const text = { value: '{"invoice":9007199254740993}', valueEncoding: "text" };
  await write("reminders", [{ key: "a", ...text }], "?id=first/1&delayMs=3600000");
  const many = Array.from({ length: 100 }, (_, i) => ({ key: i < 3 ? "b" : "c", value: i }));
  await write("reminders", many, "?delayMs=7200000");
  await write("reminders", [{ value: "report" }], "?id=report&everyMs=129600000");
  await ui.go("/topics/reminders");
  await ui.page.getByRole("link", { name: "Show the waiting records" }).click();
  await ui.see("every 1d12h");
  await ui.click("Open", waiting());
  await ui.see('"invoice": 9007199254740993');
  await ui.click("Close");
  expect([...(await ui.findClipped()), ...(await ui.audit())]).toEqual([]);
  await ui.click("Next page");
  await ui.see("report", waiting());
  await ui.click("Previous page");
  await ui.see("first/1", waiting());
  await ui.click("Remove", waiting());
  await ui.submit();
  expect((await get(`${base}/v1/topics/reminders/delayed/first%2F1`)).status).toBe(404);
  await ui.fill({ "Exact key": "b" });
  await ui.click("Find");
  await ui.click("Remove 3 listed records");
  await ui.submit();
  await ui.see("No waiting record has this key");
  expect(await countOf()).toBe(98);
  await ui.click("Stop");
  await ui.submit();
  await ui.page.getByRole("table", { name: "Schedules" }).waitFor({ state: "detached" });
  expect(await countOf()).toBe(97);
});

async function importFile(topic: string, file: string | Buffer, fields = {}): Promise<void> {
  await ui.go(`/topics/${topic}`);
  await ui.page.getByRole("heading", { name: topic, exact: true }).waitFor();
  await ui.click("Produce");
  await ui.fill({ Source: "file" });
  const input = typeof file === "string" ? file : { name: "a", mimeType: "", buffer: file };
  await ui.scope.locator("[type=file]").setInputFiles(input);
  await ui.fill(fields);
  await ui.page.locator("dialog [type=submit]").click();
}

const seeToast = (text: string) => ui.see(text, ui.page.locator("#toasts"));

test("console: its export has the lines of the CLI's, and is imported whole or not at all", async () => {
  await Promise.all([create("twelve", 12), create("one"), create("twenty", 20)]);
  await write(
    "twelve",
    Array.from({ length: 99 }, (_, i) => ({ key: `user-${i}`, value: i % 2 ? { i } : `${i}` })),
  );
  const largest = randomBytes(1_048_588 - 61 - 11);
  await send(`${base}/v1/topics/twelve/records`, "POST", largest, {
    "content-type": "application/octet-stream",
  });
  await ui.go("/topics/twelve");
  await ui.see(/^100 records$/);
  const file = await save("Export NDJSON");
  const sorted = (text: string) =>
    text
      .split("\n")
      .map((line) => Bun.hash(line))
      .sort();
  const { out } = await cli(["export", "twelve", "-b", node.server.address]);
  expect(sorted(await Bun.file(file).text())).toEqual(sorted(out));

  const countIn = async (topic: string): Promise<number> =>
    (await get(`${base}/v1/topics?prefix=${topic}&limit=1&stats=true`)).body.items[0].stats.records;
  for (const topic of ["twenty", "one"]) {
    await importFile(topic, file);
    await ui.see(
      "Nothing was imported, because the records come from a topic whose partition count is 12",
    );
    if (topic === "twenty") await ui.click("Cancel");
  }
  await ui.fill({ Partition: "keep" });
  await ui.page.locator("dialog [type=submit]").click();
  await ui.see("has partitions 0 to 0");
  expect([await countIn("one"), await countIn("twenty")]).toEqual([0, 0]);
  await ui.submit({ Partition: "by-key" });
  await seeToast("Imported 100 records");
  await cli(["import", "twenty", file, "--by-key", "-b", node.server.address]);
  expect([await countIn("one"), await countIn("twenty")]).toEqual([100, 100]);
});

test("console: a long file is encoded with the topic's schema, unless one line does not match", async () => {
  const schema = { type: "record", name: "Sale", fields: [{ name: "id", type: "long" }] };
  await create("sales");
  await send(`${base}/registry/subjects/sales-value/versions`, "POST", {
    schema: JSON.stringify(schema),
  });
  const lines = Array.from({ length: 15_000 }, (_, id) => `{"value":{"id":${id}}}\n`).join("");
  const format = { "Value format": "subject:sales-value" };
  await importFile("sales", Buffer.from(`${lines}{"value":{"id":"last"}}\n`), format);
  await ui.see("Line 15001: a record does not match");
  expect(await storedIn("sales")).toEqual([]);
  await ui.click("Cancel");
  await importFile("sales", Buffer.from(lines), format);
  await seeToast("Imported 15,000 records");
  await ui.see(/schema \d+\{"id":14999\}/, topRow());
});

test("console: a view follows arriving records, and says why it has none", async () => {
  await create("arriving");
  await ui.go("/topics/arriving?limit=20");
  await ui.see("No records");
  await write("arriving", [{ value: "due" }], "?delayMs=0");
  await ui.see("due", topRow());
  await write(
    "arriving",
    Array.from({ length: 19 }, (_, value) => ({ value })),
  );
  await ui.see(/^20 records$/);
  await write("arriving", [{ value: 1 }, { value: 2 }]);
  await ui.see("2 newer");

  await send(`${base}/v1/topics/arriving/records?partition=0&before=5`, "DELETE");
  await ui.go("/topics/arriving?record=0:1");
  await ui.see("The partition now starts at offset 5");
  await ui.go("/topics/arriving?from=time&at=2030-01-02T00:00:00Z&until=2030-01-01T00:00:00Z");
  await ui.see("The end time is not after the start time");

  await ui.go("/topics/arriving?from=live");
  await ui.see("17 records · 0 arrived");
  await ui.click("Pause");
  // The page must not notice that the topic is gone meanwhile.
  const listing = /\/v1\/topics\?/;
  await ui.page.route(listing, (route) => route.abort());
  await send(`${base}/v1/topics/arriving`, "DELETE");
  await create("arriving");
  await ui.page.unroute(listing);
  await ui.click("Resume");
  await ui.see("deleted or replaced since this view started");
});

test("console: the list and the deletion count waiting records, and _schemas needs force", async () => {
  await ui.go("/topics");
  const waiting = ui.page
    .getByRole("row", { name: "later" })
    .getByRole("cell", { name: "1", exact: true });
  await ui.page.getByRole("columnheader", { name: "Waiting" }).waitFor();
  await waiting.last().waitFor();
  expect(await ui.page.getByText("_schemas").count()).toBe(0);
  await ui.go("/topics/later");
  await ui.click("Delete");
  await ui.see("This also deletes 1 delayed record.");
  await ui.click("Cancel");

  await ui.go("/topics");
  await ui.page.getByLabel("Show internal topics").check();
  await ui.page.getByRole("link", { name: "_schemas" }).click();
  await ui.click("Force delete");
  await ui.see("deletes every schema of the registry");
  expect(await ui.scope.locator("[type=submit]").isDisabled()).toBe(true);
  await ui.submit({ 'Type "_schemas" to confirm': "_schemas" });
  expect((await get(`${base}/v1/topics/_schemas`)).status).toBe(404);
});

test("console: erasure is turned on, a key is erased, and a search shows only its marker", async () => {
  await create("customers");
  await write("customers", [{ key: "alice", value: "secret" }]);
  await ui.go("/topics/customers/erasure");
  const dialog = ui.page.getByRole("dialog");
  await ui.click("Turn on");
  await dialog.getByRole("button", { name: "Turn on" }).click();
  await ui.page.getByLabel("Exact key").fill("alice");
  await ui.click("Check");
  await ui.see("The key has no marker.");
  await ui.click("Erase");
  await dialog.getByRole("textbox").fill("alice");
  await dialog.getByRole("button", { name: "Erase", exact: true }).click();
  await ui.see("Reads of the key no longer return its records");
  await ui.go("/topics/customers?mode=key&filter=alice");
  await ui.see("key erased", topRow());
  expect(await rows().getByText("secret").count()).toBe(0);
});
