// The first phase of startup: loads the configuration, opens the data directory and starts the
// metadata replay. The rest of the server is imported during the replay.

import { manifestLimits } from "../contracts/host/remote_tasks.ts";
import { existsSync, readdirSync, mkdirSync } from "node:fs";
import { resolve } from "node:path";
import { newActivityCounters } from "./process/stall_detector.ts";
import { parseAddress } from "../base/address.ts";
import { nodeId } from "../base/ids.ts";
import type { Settings } from "../contracts/host/settings.ts";
import {
  Directory,
  type IoMode,
  type Opened,
  type OpenFailure,
  resolveLibrary,
} from "../storage/storage.ts";
import { type Config, isFirstOnMachine, loadConfig } from "./config/config.ts";
import { describeOpenPorts } from "./config/exposure.ts";
import { positionVariable } from "./config/machine.ts";
import type { PeerConfig } from "./host/control/control_messages.ts";
import type { ControlThread } from "./host/control/control_thread.ts";
import { ExitCode, FatalError } from "./process/exit.ts";
import { probePorts } from "./process/ports.ts";
import { createLoopStats } from "./observability/event_loop_monitor.ts";
import { ConfigError } from "./config/config_error.ts";
import { isAuthenticationEnabled } from "./config/listeners.ts";
import type { RemoteSettings } from "../contracts/host/remote_tasks.ts";
import type { LoadApi } from "./listeners/api_contract.ts";
import { readTextFile } from "./config/text_file.ts";

/** Exists while `pyralog recover` replaces the contents of a data directory. */
export const interruptedRecoveryFile = "RECOVERY_INTERRUPTED";
/** Starts the name of the subdirectory to which it moves the old contents. */
export const beforeRecoveryPrefix = "before-recovery-";

export function findDataBeforeRecovery(dataDir: string): string[] {
  const names = readdirSync(dataDir).filter((name) => name.startsWith(beforeRecoveryPrefix));
  return names.map((name) => resolve(dataDir, name));
}

export interface StartOptions {
  readonly configFile: string | null;
  readonly set: readonly string[];
  readonly version: string;
  /** Starts this process again, with the same arguments. */
  readonly commandLine: readonly string[];
  readonly loadApi: LoadApi;
}

/** The result of the first phase of startup. */
export interface Startup {
  readonly config: Config;
  /** Reads the configuration again. */
  readonly read: () => Config;
  readonly loadApi: LoadApi;
  readonly directory: Directory;
  readonly settings: Settings;
  readonly control: ControlThread;
  /** Event loop statistics of both threads; null if no listener serves metrics. */
  readonly loopStats: Record<"data" | "control", Float64Array> | null;
  /** The data thread's activity counters, shared so that the control thread can detect a stall. */
  readonly activity: Float64Array;
}

function load({ configFile, set }: StartOptions, printsWarnings: boolean): Config {
  return loadConfig({
    file: configFile,
    set,
    env: process.env,
    readFile: readTextFile,
    warn: (line) => printsWarnings && process.stderr.write(`pyralog: warning: ${line}\n`),
  });
}

/** `isSupervised`: this is one of several nodes, whose supervisor has printed the warnings. */
export function readConfig(options: StartOptions) {
  const isSupervised = process.env[positionVariable] !== undefined;
  try {
    return { config: load(options, !isSupervised), isSupervised };
  } catch (error) {
    if (error instanceof ConfigError) throw new FatalError(ExitCode.usage, error.message);
    throw error;
  }
}

export async function open(
  options: StartOptions,
  config: Config,
  control: ControlThread,
): Promise<Startup> {
  const isFirst = isFirstOnMachine(config);
  const read = (): Config => load(options, isFirst);
  const libraryPath = loadLibrary(config);
  await probePorts(config);
  const directory = openDirectory(config, libraryPath);
  if (config.storage.io === "direct" && directory.opened.io !== "direct") {
    // Not a clean stop, because this process has not acted on what the recovery found.
    directory.close(false);
    throw new FatalError(
      ExitCode.usage,
      `storage.io is "direct", but the file system of ${config.server.data_dir} does not support direct I/O in blocks of 4 KiB. Remove the setting, or move server.data_dir to ext4 or XFS on Linux.`,
    );
  }
  const settings = settingsOf(config, options.version, directory.opened);
  const hasOptionalListener =
    (config.server.http_addr ??
      config.server.grpc_addr ??
      config.server.registry_addr ??
      config.observability.metrics_port) !== null;
  const loopStats =
    hasOptionalListener || !isFirst
      ? { data: createLoopStats(), control: createLoopStats() }
      : null;
  const activity = newActivityCounters();
  control.start({
    kind: "start",
    libraryPath,
    store: directory.meta.handle,
    diskId: directory.opened.diskId,
    isReplacement: config.cluster.replace_node,
    settings,
    loopStats: loopStats?.control ?? null,
    dataActivity: activity,
    peers: peersOf(config),
    electionTimeoutMs: config.raft.election_timeout_ms,
    heartbeatMs: config.raft.heartbeat_interval_ms,
    pauseGraceMs: config.raft.pause_grace_ms,
    rebuildDelayMs: config.replication.rebuild_delay_ms,
  });
  return {
    config,
    loadApi: options.loadApi,
    read,
    directory,
    settings,
    control,
    loopStats,
    activity,
  };
}

export function loadLibrary(config: Config): string {
  const resolved = resolveLibrary(config.server.data_dir);
  if (resolved.kind === "found") return resolved.path;
  throw new FatalError(
    ExitCode.library,
    `the storage library could not be loaded:\n${resolved.tried.map((line) => `  ${line}`).join("\n")}`,
  );
}

/** The load of a power-cut test is too light for `auto` to mix the modes, so the test forces that. */
function ioModeOf(setting: Config["storage"]["io"]): IoMode {
  return process.env["PYRALOG_TEST_MIXED_IO"] === "1" ? "mixed" : setting;
}

/** If `overlay` is given, the engine opens that, and the data directory does not change. */
export function openDirectory(config: Config, libraryPath: string, overlay?: string): Directory {
  const { storage } = config;
  makeDirectory(config.server.data_dir);
  const marker = resolve(config.server.data_dir, interruptedRecoveryFile);
  if (existsSync(marker))
    throw new FatalError(
      ExitCode.format,
      `the recovery of ${config.server.data_dir} was interrupted. Run "pyralog recover" again to finish it.`,
    );
  const opened = Directory.open(libraryPath, overlay ?? config.server.data_dir, {
    isOverlay: overlay !== undefined,
    segmentBytes: storage.segment_max_size,
    spareSegmentsMax: storage.max_spare_segments,
    ringBytes: config.memory.staging,
    activeIndexBytes: config.memory.activeIndex,
    indexInterval: storage.index_interval,
    enableMmap: storage.enable_mmap,
    fullFsync: storage.full_fsync,
    io: overlay === undefined ? ioModeOf(storage.io) : "buffered",
    flushIntervalMs: storage.cache.flush_interval_ms,
    retentionCheckMs: Number(config.kafka.log_retention_check_interval_ms),
    mergeBytesPerSecond: storage.merge_rate,
    erasureIntervalMs: storage.erasure_interval_ms,
    readSlots: config.memory.readSlots,
    readerThreads: storage.reader_threads,
    scrubBytesPerSecond: storage.scrub_rate,
    scrubIntervalMs: storage.scrub_interval_ms,
  });
  if (opened instanceof Directory) return opened;
  if (overlay !== undefined && (opened.status === "access" || opened.status === "disk_full"))
    throw new FatalError(
      ExitCode.readOnly,
      `data directory ${config.server.data_dir} cannot be read (${opened.reason}). Check that this user may read its files, and that TMPDIR has free space.`,
    );
  throw openFailure(config, opened);
}

function makeDirectory(path: string): void {
  try {
    mkdirSync(path, { recursive: true, mode: 0o750 });
  } catch (error) {
    const code = error instanceof Error && "code" in error ? error.code : "";
    if (code === "EEXIST" || code === "ENOTDIR") {
      const what = code === "EEXIST" ? "is a file" : "has a file as a parent";
      throw new FatalError(
        ExitCode.usage,
        `server.data_dir ${path} ${what}. Specify a directory, or a path where one can be created.`,
      );
    }
    const reason = error instanceof Error ? error.message : String(error);
    throw new FatalError(
      ExitCode.readOnly,
      `data directory ${path} cannot be created: ${reason}. Give the user of this process write permission, or set another server.data_dir.`,
    );
  }
}

function openFailure(config: Config, failure: OpenFailure): FatalError {
  const path = config.server.data_dir;
  if (failure.rejectedVersion === 1) {
    return new FatalError(
      ExitCode.format,
      `data directory ${path} has format version 1, which this executable cannot read. Nothing was changed. To migrate, start version 0.1.0 on it, and this version with a new server.data_dir and other ports. Then run "pyralog mirror --from OLD_ADDRESS", which copies topics, records and consumer groups with their offsets, and finish with "pyralog mirror promote --from OLD_ADDRESS --topics TOPICS".`,
    );
  }
  switch (failure.status) {
    case "locked":
      return new FatalError(
        ExitCode.locked,
        `data directory ${path} is in use by process ${failure.lockPid}. Stop that process, or give this node another server.data_dir.`,
      );
    case "format":
    case "corrupt_directory":
      return new FatalError(
        ExitCode.format,
        `data directory ${path} ${failure.reason}. Nothing was changed. Start the version that wrote it, or give this node another server.data_dir.`,
      );
    case "read_only":
    case "access":
      return new FatalError(
        ExitCode.readOnly,
        `data directory ${path} cannot be written (${failure.reason}). Mount it read-write and give the user of this process write permission.`,
      );
    case "disk_full":
      return new FatalError(
        ExitCode.diskFull,
        `not enough disk space in ${path} to start. Free some space; a new node needs 64 MB plus storage.segment_max_size.`,
      );
    default:
      return new FatalError(
        ExitCode.diskFailed,
        `data directory ${path} could not be opened: ${describeDiskFailure(failure)}`,
      );
  }
}

function describeDiskFailure({ status, reason, failedRead }: OpenFailure): string {
  if (status !== "io" || failedRead === null)
    return `${reason}. Check the disk and its kernel log.`;
  return `${failedRead.file} cannot be read at byte ${failedRead.position} (${reason}), and may have acknowledged writes there. Check the disk and its kernel log, and start again if the error has passed. Otherwise replace the disk if every partition has another in-sync replica, or else start this node on a copy of the disk with zeros for the bad sectors, such as ddrescue makes.`;
}

/** Returns null if the node has no peer listener. */
function peersOf(config: Config): PeerConfig | null {
  const { server, bootstrapPeers, peerCredentials: credentials } = config;
  if (server.peer_addr === null) return null;
  return {
    ...parseAddress(server.peer_addr),
    advertisedHost: server.advertised_peer_host,
    credentials,
    clusterName: config.cluster.name,
    servers: bootstrapPeers,
  };
}

export function settingsOf(config: Config, version: string, opened: Opened): Settings {
  const [a = 0, b = 0, c = 0, d = 0] = crypto.getRandomValues(new Uint32Array(4));
  return {
    nodeId: nodeId(config.server.node_id),
    clusterId: opened.clusterId,
    version,
    bootId: a * 2 ** 20 + (b >>> 12),
    upgradeToLevel: config.cluster.upgrade_to_level,
    memory: config.memory,
    openPorts: describeOpenPorts(config, config.clientListeners) ?? "",
    segmentBytes: config.storage.segment_max_size,
    scrubBytesPerSecond: config.storage.scrub_rate,
    scrubIntervalMs: config.storage.scrub_interval_ms,
    erasureIntervalMs: config.storage.erasure_interval_ms,
    isMergingOff: config.storage.merge_rate === 0,
    durability: config.replication.durability,
    replicationFactor: config.replication.replication_factor,
    writeQuorum: config.replication.write_quorum,
    authorization: {
      mode: config.security.authorization,
      superUsers: config.security.super_users,
      allowsUnprotected: config.security.allow_everyone_if_no_acl_found,
    },
    copysetStrategy: config.replication.copyset_strategy,
    auditsTopicAccess: config.security.audit_topic_access,
    isAuthenticationEnabled: isAuthenticationEnabled(config, config.listeners),
    // DescribeLogDirs names the directory by the absolute path that tools expect.
    kafka: new Map([...config.kafkaSettings, ["log.dirs", resolve(config.server.data_dir)]]),
    ...(config.storage.remote.url !== null && { remote: remoteSettingsOf(config) }),
    seed: [a, b, c, d],
  };
}

function remoteSettingsOf({ storage: { remote }, memory }: Config): RemoteSettings {
  return {
    chunkBytes: Math.min(remote.chunk_size, Math.floor((memory.pools.background * 3) / 16)),
    manifests: manifestLimits,
    cacheBytes: memory.pools.remoteCache,
    uploadIntervalMs: remote.upload_interval_ms,
    snapshotIntervalMs: remote.snapshot_interval_ms,
    snapshotRetentionMs: remote.snapshot_retention_ms,
    cleanupIntervalMs: remote.cleanup_interval_ms,
    retiredClusters: remote.retired_clusters,
  };
}
