// What the scenario gives to workloads and faults, and expects from them.

import type { FaultProxy } from "../../harness/servers/fault_proxy.ts";
import type { TestBucket } from "../../harness/servers/object_stores.ts";
import type { Access } from "./cluster/access.ts";
import type { Member, Members, Settings } from "./cluster/members.ts";
import type { Random } from "./payload.ts";
import type { Plan } from "./presets.ts";
import type { Tasks } from "./tasks.ts";

export interface Fixture {
  readonly plan: Plan;
  readonly seed: number;
  readonly logFolder: string;
  readonly members: Members;
  readonly access: Access;
  /** The nodes use it only if a workload needs it. */
  readonly bucket: TestBucket;
  /** Between the nodes and the bucket, if the plan has the fault `bucket`. */
  readonly proxy: FaultProxy | null;
  readonly tasks: Tasks;
  readonly cleanup: AsyncDisposableStack;
}

export interface WorkloadKind {
  /** "security" is TLS, logins and ACLs, and "plaintext" their absence. */
  readonly needs?: readonly ("bucket" | "security" | "plaintext")[];
  /** Downloads and builds its tools, before the run loses its network access. */
  readonly install?: () => unknown;
  /** Node settings. Those of the plan override them. */
  readonly settings?: (plan: Plan) => Settings;
  readonly start: (fixture: Fixture) => Promise<Workload>;
}

/** A load and its checker. Every method throws if a check fails. */
export interface Workload {
  /** The processes that the fault `application` kills. */
  readonly applications?: readonly { killAndRestart(): Promise<void> }[];
  /** The topics whose leaders the faults `leader` and `reassign` go through. */
  readonly topics?: readonly string[];
  /** Starts or resumes the writes, and waits until new records arrive in every partition. */
  waitForProgress?(): Promise<void>;
  /** `round` counts from 0. */
  beforeFault?(round: number, fault: string): Promise<void>;
  /** Called as a fault begins. The result is called when its round ends, and returns a figure to print. */
  measureFault?(): () => string;
  /** Called by the faults that kill, wipe or slow down machines, just before they do. */
  beforeHit?(victims: readonly Member[]): void;
  /** Called by a fault that leaves the other machines a quorum. It heals only after this returns. */
  duringFault?(fault: string, victims: readonly Member[]): Promise<void>;
  /** Called when every workload has made progress again. */
  afterFault?(round: number): Promise<void>;
  /** Verifies everything so far, every few rounds. It may pause the writes. */
  checkpoint?(): Promise<void>;
  /** Stops the writes, verifies all topics from offset 0, and returns a summary. */
  finish(): Promise<string>;
  /** A check that destroys the cluster. Called when every workload has finished. */
  afterAll?(): Promise<void>;
}

export interface Round extends Fixture {
  readonly random: Random;
  readonly workloads: readonly Workload[];
  /** A random machine. */
  readonly victim: Member;
  /** Returns the first choice when this kind of fault first occurs, the second next time, and so on. */
  readonly inTurn: <T extends {}>(choices: readonly T[]) => T;
  /** Calls each `beforeHit`. */
  readonly announce: (victims: readonly Member[]) => void;
  /** Waits for the duration of a fault, and with `victims` also for each `duringFault`. */
  readonly hold: (victims?: readonly Member[]) => Promise<void>;
  /** Waits for the progress of every workload. */
  readonly waitForProgress: () => Promise<void>;
}

/** Injects a fault and heals it. */
export type Fault = (round: Round) => Promise<void>;
