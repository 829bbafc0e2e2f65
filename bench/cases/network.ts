// Three nodes on emulated links. The measurements need a network namespace, so they run in a child
// process, bench/network/main.ts, and everything that they need is installed first.

import { join } from "node:path";
import { installEmulator } from "../../test/harness/network/emulated_links.ts";
import { kafkaLibs } from "../../test/harness/tools/kafka_jars.ts";
import { needJava } from "../../test/harness/tools/tools.ts";
import type { Options } from "../harness/options.ts";
import { confluentKafka } from "../load/steady.ts";

export async function benchNetwork(options: Options): Promise<void> {
  installEmulator();
  confluentKafka();
  if (options.systems.includes("kafka")) {
    needJava();
    kafkaLibs();
  }
  const main = join(import.meta.dir, "../network/main.ts");
  const child = Bun.spawn([process.execPath, main, JSON.stringify(options)], { stderr: "inherit" });
  const stop = () => child.kill();
  process.once("exit", stop);
  for (const line of (await new Response(child.stdout).text()).split("\n").filter(Boolean))
    if (options.save === undefined) console.log(line);
    else options.save(JSON.parse(line));
  process.off("exit", stop);
  if ((await child.exited) !== 0) throw new Error("the benchmark on emulated links failed");
}
