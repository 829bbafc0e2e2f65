// A worker for unrepeated_jobs.test.ts. It prints each job that it starts, and the job "kill" kills the process.
// Usage: killed_worker.ts ADDRESS QUEUE

import { writeSync } from "node:fs";
import { Client } from "../../../src/client/client.ts";

const [address = "", name = ""] = process.argv.slice(2);
await new Client({ bootstrap: [address] }).queue<string>(name).work(({ value }) => {
  writeSync(1, `${value}\n`);
  if (value === "kill") process.kill(process.pid, "SIGKILL");
});
