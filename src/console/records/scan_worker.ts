// Runs one scan in a Web Worker, so that neither a busy topic nor a slow filter can freeze the page.

import { connection } from "../api/request.ts";
import { Scan } from "./scan.ts";
import type { ScanRequest } from "./scan_contract.ts";

addEventListener("message", ({ data }: MessageEvent<ScanRequest>) => {
  connection.authorization = data.authorization;
  void new Scan(data, (progress) => postMessage(progress)).run();
});
