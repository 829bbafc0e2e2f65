// One Fetch request, from its arrival until its response.

import type { FetchRequest, FetchResponse } from "../../../../proto/kafka/01_fetch.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { KeyFetch, StableRange } from "../../partition/partition.ts";
import type { FetchPartition } from "./fetch_partition.ts";
import type { FetchSession } from "./fetch_sessions.ts";

export type FetchCall = Call<FetchRequest, FetchResponse>;

/** Neither client opens a session, which tells them from a Java consumer of the same version. */
const newestVersions = { kafkaGo: 10, kafkajs: 11 };

export class FetchJob {
  isDone = false;
  /** Whether the metadata was current after the request arrived. Null unless that had to be checked. */
  isMetadataCurrent: boolean | null = null;
  readonly call: FetchCall;
  /** The partitions of the latest evaluation. An incremental fetch takes them from its session. */
  parts: readonly FetchPartition[];
  session: FetchSession | null;
  /** The response lists only partitions that changed. */
  readonly incremental: boolean;
  deadline: number;
  /** The effective max_bytes and min_bytes. */
  readonly bytesMax: number;
  readonly bytesMin: number;
  /** Null if the fetch selects none. The request's own are views of its connection's buffer. */
  readonly keys: readonly Uint8Array[] | null;
  /** The latest read, if it uses the indexes of its partitions. */
  keyFetch: KeyFetch | null = null;
  /** Bytes committed since the last read, and bytes available at that read. */
  newBytes = 0;
  availableBytes = 0;
  isParked = false;
  isWatching = false;
  /** Has been parked at least once. */
  hasWaited = false;
  /** The preferred read replica of each partition that is redirected (KIP-392). */
  preferred: Map<FetchPartition, NodeId> | null = null;
  /** What may be read of each transactional partition. Null while the fetch is parked. */
  ranges: Map<FetchPartition, StableRange> | null = null;
  /** What the `responses` pool is charged for the aborted transactions in `ranges`. */
  abortedBytes = 0;

  constructor(
    call: FetchCall,
    parts: readonly FetchPartition[],
    session: FetchSession | null,
    incremental: boolean,
    limits: { readonly deadline: number; readonly bytesMax: number },
  ) {
    this.call = call;
    this.parts = parts;
    this.session = session;
    this.incremental = incremental;
    const { key, keys } = call.request;
    const selected = key ? [key, ...keys] : keys;
    this.keys = selected.length === 0 ? null : selected.map((each) => new Uint8Array(each));
    this.deadline = limits.deadline;
    this.bytesMax = limits.bytesMax;
    // A larger min_bytes could never be satisfied.
    this.bytesMin = Math.min(call.request.minBytes, limits.bytesMax);
  }

  /**
   * Whether the client advances past unused offsets at the end of a log. kafkajs and kafka-go repeat
   * the fetch at once, so batches without a new record do not count toward their min_bytes.
   */
  get skipsUnusedOffsets(): boolean {
    return this.call.version > newestVersions.kafkajs || this.call.request.sessionEpoch >= 0;
  }

  /** After a response with only an empty batch, kafka-go reads the log again from offset 1. */
  get acceptsLoneEmptyBatch(): boolean {
    return this.call.version > newestVersions.kafkaGo || this.call.request.sessionEpoch >= 0;
  }

  /** kafka-go returns a marker as a record, which a failover would add to any topic (ADR 89). */
  get deliversMarkers(): boolean {
    return !this.acceptsLoneEmptyBatch;
  }

  /** Includes idle partitions. */
  get partitionCount(): number {
    return this.incremental && this.session !== null ? this.session.parts.size : this.parts.length;
  }

  /** The partitions that a long poll watches itself. Its session reports changes to the others. */
  get watched(): Iterable<FetchPartition> {
    return this.session?.active ?? this.parts;
  }
}
