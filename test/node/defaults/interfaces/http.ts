// The HTTP API, with JSON bodies.

import { type Adapter, type ReadRecord, readRecordOf } from "./adapter.ts";

export const httpAdapter: Adapter = {
  async write(node, topic, records) {
    const { status, body } = await node.http("POST", `/v1/topics/${topic}/records`, { records });
    if (status !== 200) throw new Error(JSON.stringify(body));
  },

  async read(node, topic) {
    const records: ReadRecord[] = [];
    for (let query = ""; ;) {
      const { status, body } = await node.http("GET", `/v1/topics/${topic}/records${query}`);
      if (status !== 200) throw new Error(JSON.stringify(body));
      records.push(...body.records.map(readRecordOf));
      if (body.atEnd) return records;
      query = `?from=${encodeURIComponent(body.next)}`;
    }
  },
};
