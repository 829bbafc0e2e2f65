// The contract between `pyralog recover` and the server code that does the work.

export interface PartitionReport {
  readonly topic: string;
  readonly partition: number;
  /** Records from this offset on are lost, if there were any. */
  readonly end: number;
  readonly bytes: number;
  /** False if some or all of its latest records were replicated only to lost nodes. */
  readonly hasReplica: boolean;
  /** Offsets below `end` that no survivor has. */
  readonly lostOffsets: number;
  /** The first ranges of those offsets, both ends inclusive. */
  readonly lostRanges: readonly (readonly [first: number, last: number])[];
  readonly abortedTransactions: number;
}

export interface DisasterRecoveryReport {
  readonly clusterId: string;
  /** `node` is null if the newest metadata does not list the directory's disk. */
  readonly survivors: readonly { readonly path: string; readonly node: number | null }[];
  readonly lostNodes: readonly number[];
  readonly partitions: readonly PartitionReport[];
  readonly warnings: readonly string[];
}

export interface DisasterRecoveryOptions {
  readonly configFile: string | null;
  readonly set: readonly string[];
  /** Data directories to read in addition to `server.data_dir`. */
  readonly from: readonly string[];
  readonly isDryRun: boolean;
  /** The new cluster delivers no delayed record and fires no schedule until the operator resumes them. */
  readonly pausesDelays?: boolean;
  /** Called often, with a description of the current step. */
  onProgress(message: string): void;
  /** Nothing is written unless this resolves to true. */
  confirm(report: DisasterRecoveryReport): Promise<boolean>;
}

export type DisasterRecoveryResult =
  | { readonly kind: "canceled" }
  | { readonly kind: "failed"; readonly message: string }
  /** `previous` is where the old contents of `server.data_dir` now are. */
  | { readonly kind: "recovered"; readonly clusterId: string; readonly previous: string | null };

/** The broker config that a recovery and a restore set (ADR 45). */
export const retentionPausedConfig = "pyralog.retention.paused";
export const resumeRetentionCommand = `pyralog cluster config --unset ${retentionPausedConfig}`;

/** What a topic remembers of a recovery or a restore, after which new records reuse lost offsets (ADR 164). */
export interface Recovery {
  /** Identifies this recovery in the positions that readers get afterward. */
  readonly mark: string;
  /** The topic's mark before it, or "" if it had none. */
  readonly previousMark: string;
  /** By partition: the end of the records that were kept. */
  readonly ends: readonly number[];
}

/** Each recovery or restore makes a cluster with a new, random ID. */
export function recoveryOf(clusterId: string, previousMark: string, ends: number[]): Recovery {
  return { mark: clusterId.slice(0, 6), previousMark, ends };
}
