// The server under test, as a child process. PYRALOG_TEST_BROKER=kafka runs the same tests against
// Apache Kafka; a test that fails there expects the wrong behavior.

import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { Child, removeScratchDir, scratchDir } from "../process/child.ts";
import { broker } from "./apache_kafka.ts";
import { node } from "./pyralog.ts";

export interface ServerOptions {
  /** Broker configs for both Pyralog and Kafka, such as "num.partitions". */
  readonly kafka?: Readonly<Record<string, string | number | boolean>>;
  /** Pyralog-only settings, such as "storage.segment_max_size". */
  readonly node?: Readonly<Record<string, string | number | boolean>>;
  /** Settings that only Apache Kafka has or needs. */
  readonly broker?: Readonly<Record<string, string | number | boolean>>;
  /** Makes an Apache Kafka server part of a cluster, whose controller is node 1. */
  readonly kafkaNode?: { readonly id: number; readonly controllerPort: number };
  /** Adds a listener on this port that requires SCRAM-SHA-256. */
  readonly saslPort?: number;
  /** Enforces ACLs, with this principal as the super user. */
  readonly authorization?: { readonly superUser: string; readonly allowsUnprotected: boolean };
  /** Survives `dispose`. Defaults to a temporary folder. */
  readonly dataDir?: string;
  /** Further environment variables. */
  readonly env?: Readonly<Record<string, string>>;
}

/** How to start one kind of server and detect that it is ready. */
export interface ServerKind {
  readonly name: "pyralog" | "kafka";
  /** Called once, before the first start. `folder` is for configuration files and logs. */
  prepare(options: ServerOptions, folder: string, dataDir: string): Promise<Launcher>;
}

export interface Launcher {
  /** `port` is 0 on the first start, and the previous port on restarts. */
  command(port: number, executable?: readonly string[] | null): Promise<readonly string[]>;
  /** Returns host:port once the server accepts requests, and undefined until then. */
  ready(log: string, port: number): Promise<string | undefined>;
  /** Exit codes of a clean stop after SIGTERM. */
  readonly cleanExits: readonly number[];
}

const invalidResponseEvent = "http-response-invalid";
const kindUnderTest: ServerKind = process.env["PYRALOG_TEST_BROKER"] === "kafka" ? broker : node;
export const testsKafka = kindUnderTest === broker;

const startMsMax = 120_000;
const stopMsMax = 30_000;

/** A server that can be stopped, killed and restarted on the same data directory and port. */
export class Server {
  readonly dataDir: string;
  /** Replaces the Pyralog executable from the next start on. */
  executable: readonly string[] | null = null;
  /** The process of each start, oldest first. */
  readonly runs: Child[] = [];
  readonly #kind: ServerKind;
  readonly #folder: string;
  readonly #launcher: Launcher;
  #env: ServerOptions["env"];
  #child: Child | undefined;
  #port = 0;

  private constructor(kind: ServerKind, folder: string, dataDir: string, launcher: Launcher) {
    this.#kind = kind;
    this.#folder = folder;
    this.dataDir = dataDir;
    this.#launcher = launcher;
  }

  /** Creates a server without starting it. */
  static async create(options: ServerOptions = {}, kind = kindUnderTest): Promise<Server> {
    const folder = scratchDir(kind.name);
    const dataDir = options.dataDir ?? join(folder, "data");
    mkdirSync(dataDir, { recursive: true });
    const server = new Server(kind, folder, dataDir, await kind.prepare(options, folder, dataDir));
    server.#env = options.env;
    return server;
  }

  static async start(options: ServerOptions = {}, kind = kindUnderTest): Promise<Server> {
    const server = await Server.create(options, kind);
    try {
      await server.start();
    } catch (error) {
      await server.dispose();
      throw error;
    }
    return server;
  }

  get address(): string {
    return `127.0.0.1:${this.port}`;
  }

  get port(): number {
    if (this.#port === 0) throw new Error("the server was not started yet");
    return this.#port;
  }

  get pid(): number {
    return this.#running().pid;
  }

  get running(): boolean {
    return this.#child?.running ?? false;
  }

  #running(): Child {
    if (this.#child === undefined) throw new Error("the server is not running");
    return this.#child;
  }

  async start(): Promise<void> {
    await this.launch();
    await this.whenReady();
  }

  /** Starts the process and does not wait for it. */
  async launch(): Promise<void> {
    if (this.running) throw new Error("the server is already running");
    const logPath = join(this.#folder, `server-${this.runs.length + 1}.log`);
    this.#child = new Child({
      command: await this.#launcher.command(this.#port, this.executable),
      logPath,
      ...(this.#env && { env: this.#env }),
    });
    this.runs.push(this.#child);
  }

  async whenReady(): Promise<void> {
    const child = this.#running();
    const deadline = performance.now() + startMsMax;
    for (;;) {
      const address = await this.#launcher.ready(child.log(), this.#port);
      if (address !== undefined) {
        this.#port = Number(address.slice(address.lastIndexOf(":") + 1));
        return;
      }
      if (!child.running) throw new Error(`${this.#kind.name} exited\n${this.logTail()}`);
      if (performance.now() > deadline) {
        throw new Error(`${this.#kind.name} not ready in ${startMsMax} ms\n${this.logTail()}`);
      }
      await Bun.sleep(10);
    }
  }

  /** Sends SIGTERM. Throws unless the server shuts down cleanly. */
  async stop(): Promise<void> {
    const code = await this.#running().stop(stopMsMax);
    if (!this.#launcher.cleanExits.includes(code)) {
      throw new Error(`${this.#kind.name} stopped with exit code ${code}\n${this.logTail()}`);
    }
  }

  async kill9(): Promise<void> {
    const child = this.#running();
    child.kill("SIGKILL");
    await child.exited;
  }

  /** Resolves to the exit code. */
  get exited(): Promise<number> {
    return this.#running().exited;
  }

  /** Returns the output since the last start. */
  log(): string {
    return this.#child?.log() ?? "";
  }

  logTail(): string {
    return this.#child?.log().slice(-4000) ?? "";
  }

  /**
   * Kills the process and removes its temporary folder. Throws if any run sent an HTTP response that
   * violates its schema.
   */
  async dispose(): Promise<void> {
    if (this.running) await this.kill9();
    const logs = existsSync(this.#folder) ? this.runs.map((run) => run.log()) : [];
    removeScratchDir(this.#folder);
    const violation = logs
      .find((log) => log.includes(invalidResponseEvent))
      ?.split("\n")
      .find((line) => line.includes(invalidResponseEvent));
    if (violation !== undefined) throw new Error(`a response violates its schema: ${violation}`);
  }
}
