// `pyralog recover`: reads the surviving data directories, reports what is lost, and copies the rest
// into a new cluster (ADR 45). The survivors' files do not change.

import { statfsSync } from "node:fs";
import { resolve } from "node:path";
import { elementAt } from "../../base/arrays.ts";
import type { Slot } from "../../base/ids.ts";
import { run } from "../../base/steps.ts";
import type {
  DisasterRecoveryOptions,
  DisasterRecoveryReport,
  DisasterRecoveryResult,
} from "../../contracts/operations/disaster_recovery.ts";
import type { StoredMetadata } from "../../core/disaster_recovery/disaster_recovery.ts";
import { ClusterImage, inheritedRetention } from "../../core/metadata/metadata.ts";
import { ChunkFailure } from "../background/chunks/chunk_format.ts";
import { attempt } from "../background/tiered_storage/bucket.ts";
import { RetryingBucket } from "../background/tiered_storage/retrying_bucket.ts";
import { whyUnavailable } from "../../platform/platform.ts";
import { type Config, loadConfig } from "../config/config.ts";
import { furtherNodesWithData } from "../config/machine.ts";
import { ExitCode, FatalError } from "../process/exit.ts";
import { CopyPass } from "./copy_pass.ts";
import { finishInstall, isInstallInterrupted } from "./install.ts";
import { findMissingUploads } from "./missing_uploads.ts";
import { createCluster } from "./new_cluster.ts";
import { isDataDirectory, OfflineDirectory } from "./offline_directory.ts";
import { Survivors } from "./survivors.ts";
import { readTextFile } from "../config/text_file.ts";

/** The storage engine opens 16 directories per process, and one is the new directory. */
const survivorsMax = 15;

export async function recover(options: DisasterRecoveryOptions): Promise<DisasterRecoveryResult> {
  const unavailable = whyUnavailable("pyralog recover");
  if (unavailable !== null) return { kind: "failed", message: unavailable };
  const onProgress = (message: string): void => options.onProgress(message);
  const config = loadConfig({
    file: options.configFile,
    set: options.set,
    env: process.env,
    readFile: readTextFile,
    warn: () => {},
  });
  const dataDir = config.server.data_dir;
  if (isInstallInterrupted(dataDir)) {
    const message = `the recovery of ${dataDir} was interrupted. Run the command without --dry-run to finish it.`;
    if (options.isDryRun) return { kind: "failed", message };
    onProgress("finishing the recovery that was confirmed earlier");
    return { kind: "recovered", ...finishInstall(dataDir) };
  }
  const directories: OfflineDirectory[] = [];
  const closeAll = (): void => {
    for (const directory of directories.splice(0)) directory.close();
  };
  try {
    for (const path of survivorPaths(config, options.from)) {
      onProgress(`opening ${path}`);
      directories.push(new OfflineDirectory(config, path, "read"));
    }
    const metadata = await newestMetadata(directories);
    const survivors = new Survivors(directories);
    const checked = await checkBucket(config, metadata.image, onProgress);
    const missing = checked instanceof ChunkFailure ? null : checked;
    const createPass = (target: OfflineDirectory | null): CopyPass =>
      new CopyPass(metadata.image, survivors, missing, target, onProgress);
    const plan = await createPass(null).run();
    if (checked instanceof ChunkFailure)
      plan.warnings.push(
        `The bucket could not be checked: ${checked.message}. The new cluster will upload all surviving records again. If the bucket still exists, correct [storage.remote] and run the command again instead.`,
      );
    if (!(await options.confirm(reportOf(config, metadata, directories, plan))))
      return { kind: "canceled" };
    const created = await createCluster(
      config,
      metadata.image,
      options.pausesDelays === true,
      async (target) => {
        requireSpace(dataDir, plan);
        const { logs } = await createPass(target).run(plan);
        closeAll();
        return logs;
      },
    );
    return { kind: "recovered", ...created };
  } catch (error) {
    if (error instanceof FatalError) return { kind: "failed", message: error.message };
    throw error;
  } finally {
    closeAll();
  }
}

function survivorPaths({ server }: Config, from: readonly string[]): readonly string[] {
  const further = furtherNodesWithData(server).map(({ dataDir }) => dataDir);
  const own =
    from.length + further.length === 0 || isDataDirectory(server.data_dir) ? [server.data_dir] : [];
  const paths = [...new Set([...own, ...further, ...from].map((path) => resolve(path)))];
  const invalid = paths.find((path) => !isDataDirectory(path));
  if (invalid !== undefined)
    throw new FatalError(
      ExitCode.usage,
      `${invalid} is not a data directory: it has no "identity" file. Use --config for a surviving node, or --from for a backup.`,
    );
  if (paths.length > survivorsMax)
    throw new FatalError(
      ExitCode.usage,
      `recovery reads at most ${survivorsMax} data directories, not ${paths.length}. Use --dry-run to find those that lose the least.`,
    );
  return paths;
}

/** A bucket that is unreachable must not prevent a recovery, so a failure is a result. */
async function checkBucket(
  { storage: { remote } }: Config,
  image: ClusterImage,
  onProgress: (message: string) => void,
): Promise<ReadonlyMap<Slot, number> | ChunkFailure | null> {
  if (remote.url === null || image.bucketMarker === "") return null;
  onProgress("listing the objects in the bucket");
  const bucket = new RetryingBucket({ ...remote, url: remote.url }, remote.request_timeout_ms);
  return await new Promise((resolve) => run(attempt(findMissingUploads(bucket, image)), resolve));
}

/** Compares the logs as a Raft election does. */
async function newestMetadata(directories: readonly OfflineDirectory[]): Promise<StoredMetadata> {
  const all = await Array.fromAsync(directories, (directory) => directory.readMetadata());
  if (new Set(all.map(({ image }) => image.clusterId)).size > 1) {
    const list = directories.map(({ path }, i) => `${path} (${elementAt(all, i).image.clusterId})`);
    throw new FatalError(
      ExitCode.usage,
      `the directories belong to different clusters: ${list.join(", ")}. Use only those of one cluster.`,
    );
  }
  return elementAt(
    all.sort(({ last: a }, { last: b }) => b.term - a.term || b.index - a.index),
    0,
  );
}

function reportOf(
  config: Config,
  { image, isTruncated }: StoredMetadata,
  directories: readonly OfflineDirectory[],
  plan: CopyPass,
): DisasterRecoveryReport {
  const nodes = [...image.nodes()];
  const survivors = directories.map(({ path, opened }) => ({
    path,
    node: nodes.find(({ memberId }) => memberId === opened.diskId)?.node ?? null,
  }));
  const lostNodes = nodes
    .map(({ node }) => node)
    .filter((id) => !survivors.some(({ node }) => node === id))
    .sort((a, b) => a - b);
  const warnings = [...plan.warnings];
  for (const { id, dataDir } of furtherNodesWithData(config.server))
    warnings.push(
      `After the recovery, move ${dataDir} away, so that node ${id} joins the new cluster.`,
    );
  if (isTruncated)
    warnings.push(
      `The metadata log is corrupt after index ${image.index}. Topics created after that are lost.`,
    );
  if (
    image.settings.remote === undefined &&
    plan.logs.keys().some((slot) => image.remoteLogOf(slot).chunks.length > 0)
  )
    warnings.push(
      "The cluster has records in a bucket, but storage.remote.url is not set. Set it to recover the uploaded records that the survivors lack, and to avoid uploading the others again.",
    );
  if (nodes.some(({ fileDefaults }) => fileDefaults === null))
    warnings.push(
      "The metadata does not have the retention settings of the old nodes' files. Set them before you resume retention.",
    );
  for (const { name, value } of inheritedRetention(
    image.configs,
    new ClusterImage(image.settings).configs,
  ))
    warnings.push(
      `The old cluster kept more records than this configuration would, so the new one gets ${name}=${value}. "pyralog cluster config" changes that.`,
    );
  for (const topic of image.topics())
    if (!topic.internal && topic.minInsyncReplicas(1) > 1)
      warnings.push(
        `Topic ${topic.name} sets min.insync.replicas, so it rejects acks=all until ${topic.replicationFactor} nodes run or you lower that config.`,
      );
  return {
    clusterId: image.clusterId,
    survivors,
    lostNodes,
    partitions: plan.partitions,
    warnings,
  };
}

function requireSpace(path: string, { partitions }: CopyPass): void {
  const needed = partitions.reduce((sum, { bytes }) => sum + bytes, 0);
  const { bavail, bsize } = statfsSync(path);
  if (needed < bavail * bsize) return;
  throw new FatalError(
    ExitCode.diskFull,
    `the copy needs ${Math.ceil(needed / 1e6)} MB, but ${path} has ${Math.floor((bavail * bsize) / 1e6)} MB free. Set server.data_dir to a larger disk, and pass the survivor with --from.`,
  );
}
