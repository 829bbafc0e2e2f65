// Compares Pyralog with replicated logs that do not speak the Kafka protocol. They take one record per
// request, and every system has the same number of requests in flight.

import type { Options } from "../harness/options.ts";
import type { Side } from "../harness/rounds.ts";
import type { Server } from "../harness/servers.ts";
import { putAll } from "../load/etcd_puts.ts";
import { createStreams } from "../load/nats_streams.ts";
import { saturate, shapeOf } from "./saturation.ts";

/** Five on each connection of four producers to three leaders. */
const defaultInFlight = 60;

export async function benchOtherLogs(servers: readonly Server[], options: Options): Promise<void> {
  for (const workload of options.workloads) {
    const { partitions, inFlight = defaultInFlight } = shapeOf(workload);
    await using cleanup = new AsyncDisposableStack();
    const brokers: Server[] = [];
    const others: Side[] = [];
    const add = (name: string, rate: () => Promise<number>) =>
      others.push({ name, measure: async () => ({ records_per_s: await rate() }) });
    for (const { name, system } of servers) {
      if (name === "etcd") {
        const count = options.quick ? 2000 : 8000 + 8 * inFlight;
        add(name, () => putAll(system, count, inFlight));
      } else if (name.startsWith("nats")) {
        const streams = cleanup.use(await createStreams(system, workload, partitions));
        add(name, () => streams.publish(inFlight, options.quick ? 200 : 1000));
      } else brokers.push({ name, system });
    }
    await saturate(brokers, options, workload, { others });
  }
}
