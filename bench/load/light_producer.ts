// A Worker that sends a record every 20 ms, without waiting for the earlier ones. It has its own thread
// so that it measures the server, and not the time that a consumer spends on a large response.
//
// The first message names the target, and the reply says that the Worker is warm. The second message
// stops it, and the reply has the latencies in ms.

import * as api from "../../test/harness/kafka/apis.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";

declare const self: Worker;

self.onmessage = async ({
  data,
}: MessageEvent<{ address: string; topic: string; batch: Uint8Array }>) => {
  const connection = await Connection.open(data.address);
  const send = async () => {
    const startMs = performance.now();
    const { error } = await api.produce(connection, data.topic, 0, data.batch);
    if (error !== 0) throw new Error(`Produce returned error ${error}`);
    return performance.now() - startMs;
  };
  await send();
  const latencies = [send()];
  const timer = setInterval(() => latencies.push(send()), 20);
  self.onmessage = async () => {
    clearInterval(timer);
    self.postMessage(await Promise.all(latencies).finally(() => connection.close()));
  };
  self.postMessage([]);
};
