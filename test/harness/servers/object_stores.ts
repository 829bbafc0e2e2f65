// Object stores on loopback: MinIO and SeaweedFS for S3, Azurite, a GCS emulator, and a directory.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  type ObjectEntry,
  type ObjectStore,
  openStore,
  type StoreOptions,
} from "../../../src/object_store/object_store.ts";
import {
  Child,
  freePort,
  freePorts,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../process/child.ts";
import { needSystemTier } from "../tier.ts";
import { cached, needCondaTool, needTool, pipInstall, run } from "../tools/tools.ts";

export const backends = ["s3", "seaweedfs", "az", "gs", "file"] as const;
export type Backend = (typeof backends)[number];

const bucket = "tier";
const user = "pyralog";
export const secret = btoa("a secret for tests");

/** Node processes inherit these. The GCS emulator's variable only has to be set. */
const environment = {
  AWS_ACCESS_KEY_ID: user,
  AWS_SECRET_ACCESS_KEY: secret,
  AWS_EC2_METADATA_DISABLED: "true",
  AZURE_STORAGE_ACCOUNT: user,
  AZURE_STORAGE_KEY: secret,
  STORAGE_EMULATOR_HOST: "http://127.0.0.1:1",
};

/** Returns the path of the MinIO server. */
export function needMinio(): string {
  return needCondaTool("minio", "minio-server=2025.01.20");
}

type Launch = (folder: string, port: number) => { command: string[]; env: Record<string, string> };

const launchers: Readonly<Record<Exclude<Backend, "file">, Launch>> = {
  s3(folder, port) {
    mkdirSync(join(folder, "data", bucket), { recursive: true });
    return {
      command: [
        needMinio(),
        "server",
        "data",
        "--address",
        `127.0.0.1:${port}`,
        "--certs-dir",
        "certs",
      ],
      env: {
        MINIO_ROOT_USER: user,
        MINIO_ROOT_PASSWORD: secret,
        MINIO_UPDATE: "off",
        MINIO_BROWSER: "off",
      },
    };
  },
  seaweedfs(folder, port) {
    const listeners = ["master", "volume", "filer"].flatMap((name) => [
      `${name}.port`,
      `${name}.port.grpc`,
    ]);
    const ports = freePorts(listeners.length + 1);
    return {
      command: [
        needCondaTool("weed", "seaweedfs=4.18"),
        ...`server -s3 -ip=127.0.0.1 -dir=${folder} -s3.port=${port} -s3.port.iceberg=0`.split(" "),
        ...[...listeners, "s3.port.grpc"].map((name, index) => `-${name}=${ports[index]}`),
        ...["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-master.telemetry=false"],
        ...["-master.peers=none", "-master.volumeSizeLimitMB=64", "-volume.max=64"],
      ],
      env: { AWS_ACCESS_KEY_ID: user, AWS_SECRET_ACCESS_KEY: secret },
    };
  },
  az(_, port) {
    const prefix = cached("azurite-3.38.0", (scratch) => {
      writeFileSync(join(scratch, "package.json"), "{}");
      run([process.execPath, "add", "azurite@3.38.0"], scratch);
      return scratch;
    });
    const flags = `--blobHost 127.0.0.1 --blobPort ${port} --disableTelemetry --skipApiVersionCheck --silent`;
    return {
      command: [
        process.execPath,
        join(prefix, "node_modules/.bin/azurite-blob"),
        ...flags.split(" "),
      ],
      env: { AZURITE_ACCOUNTS: `${user}:${secret}` },
    };
  },
  gs(_, port) {
    const python = needTool("python3", "python3-pip");
    const prefix = pipInstall(["gcp-storage-emulator==2026.7.19"]);
    const flags = `start --host 127.0.0.1 --port ${port} --in-memory --default-bucket ${bucket}`;
    return {
      command: [python, "-m", "gcp_storage_emulator", ...flags.split(" ")],
      env: { PYTHONPATH: prefix },
    };
  },
};

/** Downloads the server of a backend, which `TestBucket.start` otherwise does. */
export function installBackend(backend: Backend): void {
  if (backend !== "file") launchers[backend](scratchDir("install"), 0);
}

export class TestBucket {
  readonly backend: Backend;
  readonly port = freePort();
  readonly #folder: string;
  #child: Child | undefined;

  private constructor(backend: Backend, parent?: string) {
    this.#folder = scratchDir("bucket", parent);
    this.backend = backend;
  }

  /**
   * Installs and starts the server, creates a bucket, and puts the credentials in the environment.
   * The data is stored below `parent`, and `wrapper` precedes the server's command.
   */
  static async start(
    backend: Backend,
    { parent, wrapper = [] }: { parent?: string; wrapper?: readonly string[] } = {},
  ): Promise<TestBucket> {
    const started = new TestBucket(backend, parent);
    if (backend === "file") return started;
    needSystemTier("an object store");
    Object.assign(process.env, environment);
    const cwd = started.#folder;
    const { command, env } = launchers[backend](cwd, started.port);
    started.#child = new Child({
      command: [...wrapper, ...command],
      env,
      cwd,
      logPath: join(cwd, "log"),
    });
    await waitUntil("the object store starts", started.#child, 120_000, () =>
      started.#prepare().catch(() => Bun.sleep(200).then(() => undefined)),
    );
    return started;
  }

  async #prepare(): Promise<true> {
    if (this.backend === "az") {
      const { ContainerClient, StorageSharedKeyCredential } = await import("@azure/storage-blob");
      const credential = new StorageSharedKeyCredential(user, secret);
      await new ContainerClient(`${this.options().endpoint}/${bucket}`, credential, {
        retryOptions: { maxTries: 1 },
      }).createIfNotExists();
    }
    if (this.backend === "seaweedfs") {
      const { CreateBucketCommand, S3Client } = await import("@aws-sdk/client-s3");
      const endpoint = `http://127.0.0.1:${this.port}`;
      await new S3Client({ endpoint, region: "us-east-1", maxAttempts: 1 }).send(
        new CreateBucketCommand({ Bucket: bucket }),
      );
    }
    await this.list("chunks/");
    return true;
  }

  /** `port` may be that of a proxy. */
  options(port = this.port): StoreOptions {
    if (this.backend === "file")
      return { url: `file://${this.#folder}`, endpoint: null, region: null };
    const endpoint = `http://127.0.0.1:${port}${this.backend === "az" ? `/${user}` : ""}`;
    const scheme = this.backend === "seaweedfs" ? "s3" : this.backend;
    return { url: `${scheme}://${bucket}/a/path`, endpoint, region: "us-east-1" };
  }

  /** The node settings that select this bucket. */
  settings(port = this.port): Record<string, string> {
    const { url, endpoint } = this.options(port);
    return {
      "storage.remote.url": url,
      ...(endpoint !== null && { "storage.remote.endpoint": endpoint }),
    };
  }

  open(port = this.port): Promise<ObjectStore> {
    return openStore(this.options(port));
  }

  async list(prefix: string): Promise<ObjectEntry[]> {
    const store = await this.open();
    const all: ObjectEntry[] = [];
    for (let cursor: string | null = null; ;) {
      const page = await store.list(prefix, cursor, AbortSignal.timeout(60_000));
      all.push(...page.objects);
      if (page.cursor === null) return all;
      cursor = page.cursor;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#child?.stop(0);
    removeScratchDir(this.#folder);
  }
}
