// Executes the examples of /docs against a new node, in the order of the page.

import { expect, test } from "bun:test";
import { get, send, startHttp } from "./http.ts";

type Parameter = { in: string; name: string; required?: boolean; example?: unknown };

/** The operations whose example cannot succeed on a new node, with the error that says why. */
const impossible: Readonly<Record<string, RegExp>> = {
  // These need a node with logins.
  listAcls: /authorization is off/,
  createAcls: /authorization is off/,
  // The story's topic gets a queue, so it cannot erase keys.
  eraseKeys: /needs pyralog.key.erasure=true/,
  getErasure: /needs pyralog.key.erasure=true/,
};

test("http: every operation has a description, and its example works in the order of the page", async () => {
  await using cleanup = new AsyncDisposableStack();
  const base = cleanup.adopt(await startHttp(), ({ server }) => server.dispose()).base();
  const page = (await get(`${base}/docs/page.json`)).body;
  const all = Object.entries<object>(page.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, path, method })),
  );
  const operations: typeof all = page.tags.flatMap(({ name }: { name: string }) =>
    all.filter(({ tags }) => tags[0] === name),
  );
  expect(operations).toHaveLength(all.length);
  expect(operations.slice(0, 5).map(({ operationId }) => operationId)).toEqual([
    ...["createTopic", "produce", "consume", "poll", "acknowledge"],
  ]);
  expect(Object.keys(operations[1].responses)).toEqual(["200", "202", "207", "default"]);
  expect(all.filter(({ description }) => !description).map(({ path }) => path)).toEqual([]);

  // Those with an empty field wait for their reader, like every other change without a body.
  const runnable = operations.filter(
    ({ method, requestBody, parameters = [] }) =>
      (requestBody !== undefined || method === "get") &&
      parameters.every((each: Parameter) => !each.required || each.example !== undefined),
  );
  const execute = (id: string, pasted: object = {}, pastedQuery = {}) => {
    const {
      path,
      method,
      parameters = [],
      requestBody,
    } = all.find((each) => each.operationId === id);
    const examplesIn = (place: string) =>
      Object.fromEntries(
        parameters
          .filter((each: Parameter) => each.in === place && each.example !== undefined)
          .map(({ name, example }: Parameter) => [name, String(example)]),
      );
    const query = new URLSearchParams({ ...examplesIn("query"), ...pastedQuery });
    const target = path.replace(/{(\w+)}/g, (_: string, name: string) => examplesIn("path")[name]);
    const url = `${base}${target}?${query.toString()}`;
    if (requestBody === undefined) return get(url);
    const body = { ...requestBody.content["application/json"].example, ...pasted };
    expect([id, url, body]).not.toContainEqual({});
    return send(url, method.toUpperCase(), body);
  };
  // A reader pastes the lease of a poll, or the receipt of a record that is still locked.
  let lease = "";
  const pastedFor = async (example: object): Promise<object> => {
    if ("lease" in example) return { lease };
    if (!("receipts" in example)) return {};
    await execute("produce");
    return { receipts: [(await execute("receiveRecords")).body.records[0].receipt] };
  };
  /** Only times and opaque strings may differ from the example of the response. */
  const expectLikeExample = (id: string, body: object): void => {
    const { responses } = all.find((each) => each.operationId === id);
    const { example } = responses[200].content["application/json"];
    const mask = (value: object) =>
      JSON.stringify(value).replace(/(?<="(timestamp|expiresAt|lease|version)":"|@)[^"]+/g, "");
    expect(JSON.parse(mask(body))).toEqual(JSON.parse(mask(example)));
  };
  const failures: Record<string, string> = {};
  for (const { operationId: id, requestBody } of runnable) {
    const { status, body } = await execute(
      id,
      await pastedFor(requestBody?.content["application/json"].example ?? {}),
    );
    if (status >= 300 || status === 207) failures[id] = JSON.stringify(body);
    if (["produce", "consume", "poll"].includes(id)) expectLikeExample(id, body);
    if (id === "poll") lease = body.lease;
    if (id === "searchRecords" || id === "receiveRecords") expect(body.records).toHaveLength(1);
    if (id === "decodeValues") expect(body.values).toEqual([{ id: 1, json: '{"amount":12.5}' }]);
  }
  const ifVersion = (await execute("consume")).body.version;
  expect((await execute("produce", {}, { ifVersion })).status).toBe(200);
  expect((await execute("produce", {}, { ifVersion })).status).toBe(409);
  expect(failures).toEqual(
    Object.fromEntries(
      Object.entries(impossible).map(([id, why]) => [id, expect.stringMatching(why)]),
    ),
  );
});
