// What the scenario gives to a workload and expects from it.

import type { Access } from "./access.ts";
import type { Application } from "./application.ts";
import type { Tasks } from "./tasks.ts";

export interface Fixture {
  readonly seed: number;
  readonly logFolder: string;
  readonly access: Access;
  readonly tasks: Tasks;
  readonly cleanup: AsyncDisposableStack;
}

export interface Workload {
  /** A process that the scenario may kill. */
  readonly application?: Application;
  /** How much has been verified, such as "12 orders". */
  readonly progress: string;
  /** Starts or resumes the writes, and waits until new records arrive in every partition. */
  waitForProgress?(): Promise<void>;
  /** Pauses the writes and compares the compacted topics with their expected contents. */
  compareTables?(): Promise<void>;
  /** Stops the writes, verifies all topics from offset 0, and returns a summary. */
  finish(): Promise<string>;
}
