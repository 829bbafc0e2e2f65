// Runs a node on an open data directory: registers it with the controller, then starts the
// listeners. Shutdown happens in reverse order.

import { statfs } from "node:fs/promises";
import { resolve } from "node:path";
import { parseAddress } from "../base/address.ts";
import { elementAt, noBytes } from "../base/arrays.ts";
import { assert } from "../base/assert.ts";
import type { ChunkTask } from "../contracts/host/chunk_tasks.ts";
import { openToNetwork } from "../contracts/operations/health.ts";
import { internalCaller } from "../contracts/host/node_contract.ts";
import { nodeId, type NodeId, none, type Slot, toRegisteredPosition } from "../base/ids.ts";
import {
  featureLevelMax,
  featureLevelMin,
  fileDefaultsOf,
  metadataWeightMaxOf,
  totalMetadataWeightOf,
} from "../core/metadata/metadata.ts";
import type { Completion, Directory } from "../storage/storage.ts";
import { ChunkWorkers } from "./background/chunks/chunk_workers.ts";
import { newUser } from "./access/auth/scram.ts";
import { describeCertificate } from "./config/certificates.ts";
import {
  advertisedAddress,
  type Config,
  isFirstOnMachine,
  replicationAddress,
  advertisedAddressOf,
} from "./config/config.ts";
import type { ControlThread } from "./host/control/control_thread.ts";
import { DataPeers } from "./data_peers.ts";
import { isUnknownHost } from "./peers/host_names.ts";
import { corruptionFields } from "./host/disk/corruption.ts";
import { Disk } from "./host/disk/disk.ts";
import { ExitCode, FatalError } from "./process/exit.ts";
import { SupervisorLink } from "./supervised/supervisor_link.ts";
import { startFetchThread } from "./runtime/accept_gate.ts";
import { limitWorkers } from "./process/worker_pool.ts";
import { MemoryWatch } from "./runtime/memory_watch.ts";
import { sizeBatchWorkers } from "./validation/task_scheduler.ts";
import { PeriodicGc } from "./runtime/periodic_gc.ts";
import { Dispatcher } from "./requests/dispatcher.ts";
import type { ForwardedRequests } from "./requests/forwarded_requests.ts";
import { Host } from "./host/host.ts";
import {
  createLog,
  createSharedLog,
  type NodeLog,
  type Log,
  standardError,
} from "./observability/log.ts";
import type { Registry } from "prom-client";
import { findDataBeforeRecovery, type Startup } from "./startup.ts";
import { Activity, ActivityLabels, countActivity } from "./process/stall_detector.ts";
import { Ticker } from "./process/ticker.ts";
import { bindFailure } from "./process/ports.ts";
import { EventLoopMonitor } from "./observability/event_loop_monitor.ts";
import { CredentialWatcher } from "./config/credential_watcher.ts";
import { shutDown, type StoppingServer } from "./process/shutdown.ts";
import type { Signals } from "./process/signals.ts";
import { planReload, type ReloadPlan } from "./config/reload.ts";
import { Listeners } from "./listeners/listeners.ts";
import { mergeMetrics } from "./machine/merge_metrics.ts";
import type { StopCause } from "../contracts/operations/supervision.ts";
import type { Api, LoadApi, Monitoring } from "./listeners/api_contract.ts";
import type { ApiRequest, RequestName } from "./requests/request.ts";
import { TopicChanges } from "./requests/topic_changes.ts";

/** Interval between checks for idle and slow connections. */
const sweepMs = 1000;
/** How long shutdown waits for other nodes without progress. A signal often stops them too. */
const handoverStallMs = { signal: 1000, api: 15_000 };
const diskSpaceIntervalMs = 5000;

/**
 * Runs a node until it is stopped and returns the exit code. `started` is from `Bun.nanoseconds`.
 */
export async function serve(startup: Startup, started: number, signals: Signals): Promise<number> {
  const link = process.send === undefined ? null : new SupervisorLink();
  const node = await Node.start(startup, signals, link);
  link?.attach(
    {
      reload: () => node.reload(startup.read),
      metricsText: () => node.metricsText(),
      isolate: (nodes) => node.isolate(nodes),
      loadApi: () => node.loadApi(),
    },
    startup.config,
  );
  node.announce((Bun.nanoseconds() - started) / 1e6);
  return node.stopped;
}

class Node {
  readonly stopped: Promise<number>;
  #config: Config;
  readonly #version: string;
  readonly #log: NodeLog;
  readonly #directory: Directory;
  readonly #host: Host;
  readonly #chunks: ChunkWorkers;
  readonly #control: ControlThread;
  /** Null if this is the only node of its machine. */
  readonly #machine: SupervisorLink | null;
  readonly #loopStats: Startup["loopStats"];
  /** Null until the metadata is loaded. */
  #listeners: Listeners | null = null;
  #dispatcher: Dispatcher | null = null;
  readonly #importApi: LoadApi;
  #apiLoad: Promise<Api> | null = null;
  #api: Api | null = null;
  #peerRequests: ForwardedRequests | null = null;
  #dataPeers: DataPeers | null = null;
  #metrics: Promise<Registry> | null = null;
  readonly #loopMonitor: EventLoopMonitor;
  readonly #periodicGc = new PeriodicGc();
  readonly #memoryWatch: MemoryWatch;
  readonly #ticker: Ticker;
  readonly #credentials: CredentialWatcher;
  #stop: (code: number) => void = () => {};
  #stopping = false;
  #sweptAt = 0;
  #isScanning = false;
  #diskSpaceAt = 0;

  static async start(
    startup: Startup,
    signals: Signals,
    link: SupervisorLink | null,
  ): Promise<Node> {
    const { config, directory, settings, control } = startup;
    const machine = config.machineNodes.length > 1 ? link : null;
    const level = config.observability.log_level;
    const sink = standardError(machine !== null, config.memory);
    const log =
      machine === null ? createLog(level, sink) : createSharedLog(level, settings.nodeId, sink);
    const { opened } = directory;
    const { bootstrapPassword: password, security } = config;
    const bootstrapUsers =
      password === null ? [] : [await newUser(security.bootstrap_user, password)];
    const wasClean = opened.bootKind === "first" || opened.bootKind === "clean";
    if (!wasClean || opened.corruptRanges > 0) {
      log.warn("recovered", {
        boot: opened.bootKind,
        tornBytes: opened.tornBytes,
        corruptRanges: opened.corruptRanges,
      });
    }
    sizeBatchWorkers(config.memory);
    const disk = new Disk(directory.log, findDataBeforeRecovery(config.server.data_dir));
    const chunks = new ChunkWorkers(
      config.server.data_dir,
      config.memory,
      config.storage.full_fsync,
    );
    const runChunkTask = (request: number, task: ChunkTask): void =>
      chunks.run(task, (result) => {
        if (!host.isStepping) host.wake();
        host.input({ kind: "chunk-task-done", request, result });
        host.flush();
      });
    const host = new Host(settings, disk, { runChunkTask }, control, log);
    host.node.broker.image.configs.loggers = log.loggers;
    if (settings.remote !== undefined) {
      const { RemoteWorker } = await import("./background/tiered_storage/remote_worker.ts");
      host.remote = new RemoteWorker(
        { ...config.storage.remote, fullFsync: config.storage.full_fsync },
        settings,
        () => control.copyMetadata(),
        (request, result) => {
          host.wake();
          host.input({ kind: "remote-task-done", request, result });
          host.flush();
        },
      );
    }
    host.tracer = await startTracer(config, host, log);
    const node = new Node(startup, log, host, disk, chunks, machine);
    // Signals are handled during startup too.
    void signals.stopRequested.then(() => node.stop());
    void link?.stopRequested.then((cause) => node.stop(cause));
    // The seed reproduces the core's random choices.
    log.info("starting", {
      seed: settings.seed.join(","),
      bootCount: opened.bootCount,
      failedBoot: opened.failedBoot,
    });
    const dataPeers = listenForPeers(config, host, opened.diskId, log);
    node.#dataPeers = dataPeers;
    // The node may need renewed credentials to reach the controller.
    signals.onReload(() => node.reload(startup.read));
    // Preload while the control thread is busy. An import error surfaces at the real import.
    if (config.server.http_addr !== null)
      startup
        .loadApi()
        .then((api) => api.preloadHttp())
        .catch(() => {});
    await control.register(
      {
        node: settings.nodeId,
        ...advertisedAddress(config.server),
        listeners: config.clientListeners
          .filter(({ protocol, name }) => protocol === "kafka" && name !== "kafka")
          .map((each) => ({ name: each.name, ...advertisedAddressOf(config, each) })),
        bootstrapUsers,
        dataPort: dataPeers?.port ?? 0,
        rack: config.kafkaSettings.get("broker.rack") ?? null,
        machine: isFirstOnMachine(config) ? none : nodeId(elementAt(config.machineNodes, 0).id),
        isCoordinatorOnly: config.server.coordinator_only,
        // Corruption counts only if it may hide fences or the end of a partition.
        failedBoot: opened.failedBoot,
        lostCache: opened.bootKind === "power-cut",
        isReplacement: config.cluster.replace_node,
        version: settings.version,
        featureLevelMax,
        fileDefaults: fileDefaultsOf({ kafka: config.kafkaSettings }),
        diskId: opened.diskId,
        bootCount: opened.bootCount,
        logPosition: toRegisteredPosition(opened.logTail),
      },
      host,
      log,
      (code, message) => node.#fatal(new FatalError(code, message)),
    );
    for (const user of bootstrapUsers) {
      // The salts are random, so they match only if this registration created the user.
      const stored = host.node.broker.image.users.get(user.name)?.credentials[0]?.salt ?? noBytes;
      if (Buffer.compare(stored, elementAt(user.credentials, 0).salt) === 0)
        host.audit.recordChange(internalCaller, "CreateBootstrapUser", { user: user.name }, {});
    }
    reportExcessMetadata(host, log);
    const { certificates } = node.#config;
    const listeners = new Listeners(node.#config, host, opened.diskId, log);
    node.#listeners = listeners;
    await listeners.startKafka();
    const bound = { ...config.server, bind_addr: listeners.address };
    const dispatcher = new Dispatcher(host, advertisedAddress(bound));
    node.#dispatcher = dispatcher;
    node.#peerRequests = dataPeers?.requests ?? null;
    if (dataPeers !== null) {
      dataPeers.requests.handler = dispatcher.forwarded;
      const changes = new TopicChanges(host.node.broker.image, dataPeers.requests);
      host.awaitPeers = (outcome) => changes.awaitPeers(outcome);
    }
    host.serveInApi = async (...request) => (await node.loadApi()).serveDeadJobs(...request);
    host.validator.schemas = {
      cached: () => node.#api?.loadedRegistry?.store.state,
      current: async () => (await node.loadApi()).currentSchemas(),
    };
    await node.#startOptionalListeners(listeners);
    // A reload has missed the listeners that were not bound yet.
    if (node.#config.certificates !== certificates) listeners.renewCertificates(node.#config);
    reportCertificates(host, log, node.#config);
    return node;
  }

  /** Starts the HTTP, gRPC and metrics listeners. They are imported lazily to keep startup fast. */
  async #startOptionalListeners(listeners: Listeners): Promise<void> {
    const { server, oidc } = this.#config;
    const monitoring: Monitoring = {
      metrics: async () => {
        if (this.#machine === null) return this.metricsText();
        const [own, others] = await Promise.all([this.metricsText(), this.#machine.scrapeOthers()]);
        return mergeMetrics([own, ...others]);
      },
      notReadyReasons: () => [
        ...this.#notReadyReasons(),
        ...(this.#machine?.statuses ?? []).flatMap(({ node, reasons }) =>
          reasons.map((reason) => `node ${node}: ${reason}`),
        ),
      ],
      checkRestart: () =>
        new Promise((resolve) =>
          this.#host.node.broker.clusterHealth.checkRestart(nodeId(server.node_id), resolve),
        ),
      isDetached: async () =>
        server.advertised_peer_host !== null && isUnknownHost(server.advertised_peer_host),
      machineRank: () => {
        const { image } = this.#host.node.broker;
        const own = image.machineOf(nodeId(server.node_id));
        return new Set([...image.nodes()].flatMap(({ machine }) => (machine < own ? machine : [])))
          .size;
      },
    };
    if (oidc !== null || this.#host.remote !== null || this.#host.tracer !== null)
      await startFetchThread();
    if ((server.http_addr ?? server.grpc_addr ?? server.registry_addr) !== null)
      await listeners.startApi(await this.loadApi(), monitoring);
    await listeners.startMetrics(monitoring, () => this.loadApi());
  }

  /** Schema validation and dead jobs need the API even on a node without an HTTP listener. */
  loadApi(): Promise<Api> {
    const dispatcher = this.#dispatcher;
    assert(dispatcher !== null, "the node has started");
    const node = { host: this.#host, dispatcher, peers: this.#peerRequests, log: this.#log };
    return (this.#apiLoad ??= this.#importApi().then((api) => (this.#api = api.createApi(node))));
  }

  /** Loads the registry on the first scrape, to keep startup fast. */
  async metricsText(): Promise<string> {
    this.#metrics ??= this.#createRegistry();
    const registry = await this.#metrics;
    const { clusterHealth } = this.#host.node.broker;
    // No timeout, because the ticks complete it.
    await new Promise<void>((resolve) => clusterHealth.refresh("cluster", resolve));
    return registry.metrics();
  }

  async #createRegistry(): Promise<Registry> {
    const loopStats = this.#loopStats;
    assert(loopStats !== null, "a node that serves metrics has event loop statistics");
    const { createRegistry } = await import("./observability/metrics.ts");
    return createRegistry({
      labels: this.#machine === null ? {} : { node_id: this.#config.server.node_id },
      stoppedNodeCount: () => this.#machine?.statuses.filter((each) => !each.isRunning).length ?? 0,
      version: this.#version,
      broker: this.#host.node.broker,
      counters: this.#host.counters,
      audit: this.#host.audit,
      quotas: this.#host.quotas,
      slices: this.#host.slices,
      writes: this.#host.writes,
      partitionBytes: (slot) => this.#host.disk.bytesOf(slot),
      remoteStats: () => this.#host.remote?.stats,
      traceSpans: this.#host.tracer?.spans ?? {},
      request: this.#requestAt,
      storeStats: () => this.#directory.log.stats(),
      schemaRegistry: () => this.#api?.loadedRegistry,
      connections: () => this.#listeners?.kafka.connectionCount ?? 0,
      certificateExpiries: () =>
        new Map(
          certificatesOf(this.#config).map(({ use, until }) => [use, Date.parse(until) / 1000]),
        ),
      loopStats: loopStats,
    });
  }

  readonly #requestAt = async <N extends RequestName>(node: NodeId, request: ApiRequest<N>) =>
    (node === this.#config.server.node_id
      ? this.#dispatcher?.submit(request)
      : this.#peerRequests?.send(node, request)) ?? { kind: "unreachable" };

  #notReadyReasons(): readonly string[] {
    const reasons = this.#host.node.broker.health.notReadyReasons();
    // Before the registration, the metadata may not list the other nodes.
    if (this.#listeners !== null) reasons.push(...(this.#dataPeers?.notReadyReasons() ?? []));
    if (this.#stopping) reasons.push("the node is shutting down");
    return reasons;
  }

  private constructor(
    startup: Startup,
    log: NodeLog,
    host: Host,
    disk: Disk,
    chunks: ChunkWorkers,
    machine: SupervisorLink | null,
  ) {
    const { config } = startup;
    this.#config = config;
    this.#loopMonitor = new EventLoopMonitor(startup.loopStats?.data ?? null);
    this.#importApi = startup.loadApi;
    this.#version = startup.settings.version;
    this.#log = log;
    this.#directory = startup.directory;
    this.#host = host;
    this.#host.activity = startup.activity;
    this.#host.activityLabels = new ActivityLabels(startup.activity);
    this.#chunks = chunks;
    this.#control = startup.control;
    this.#machine = machine;
    this.#loopStats = startup.loopStats;
    this.#credentials = new CredentialWatcher(
      config,
      (credentials) => {
        const plan = planReload(this.#config, { ...this.#config, ...credentials });
        if (plan.applied.length > 0) this.#applyReload(plan);
      },
      log,
    );
    this.stopped = new Promise((resolve) => {
      this.#stop = resolve;
    });
    disk.attach({
      input: (input) => host.input(input),
      isStepping: () => host.isStepping,
      onWritableChange: (isWritable) => void this.#logDiskState(isWritable),
      onProgress: () => host.flush(),
      onFailure: (number) =>
        this.#fatal(new FatalError(ExitCode.diskFailed, diskFailure(config, number))),
      onCorruption: (completion, slot) => this.#reportCorruption(completion, slot),
    });
    limitWorkers(config.memory.limit);
    this.#memoryWatch = new MemoryWatch(config.memory.limit, (isFull) => {
      host.activity[Activity.isCollecting] = 1;
      this.#periodicGc.collectNow(isFull);
      host.activity[Activity.isCollecting] = 0;
    });
    this.#ticker = new Ticker(
      (now, intervalMs) => this.#tick(now, intervalMs),
      () => this.#isScanning || host.node.broker.isBusy,
    );
    host.checkMemory = () => {
      // Thousands of connections and HTTP requests can arrive in one turn without stepping the core.
      countActivity(host.activity, Activity.work);
      this.#memoryWatch.tick(performance.now());
    };
    host.isNearMemoryLimit = () => this.#memoryWatch.isNearLimit;
    host.wake = () => {
      this.#ticker.touch();
      host.checkMemory();
    };
    // The response to the request is sent first.
    host.shutDown = () =>
      setImmediate(() => (machine === null ? void this.stop("api") : machine.shutDownMachine()));
    this.#ticker.start();
  }

  announce(readyMs: number): void {
    const { server } = this.#config;
    const address = this.#listeners?.address ?? "";
    const ids = this.#config.machineNodes.map(({ id }) => id);
    this.#machine?.reportReadiness(this.#notReadyReasons());
    if (isFirstOnMachine(this.#config))
      process.stderr.write(
        `  Pyralog ${this.#version} · ${ids.length > 1 ? "nodes" : "node"} ${ids.join(", ")} · data in ${server.data_dir}\n\n` +
          (this.#listeners?.describe() ?? "") +
          `  ready in ${readyMs.toFixed(0)} ms · press Ctrl-C to stop\n`,
      );
    const { openPorts } = this.#host.node.broker.settings;
    if (openPorts)
      this.#log.warn(openToNetwork.code, {
        reason: `this node is ${openPorts}`,
        remedy: openToNetwork.remedy,
      });
    this.#log.info("ready", { address, ms: Math.round(readyMs) });
  }

  isolate(nodes: ReadonlySet<NodeId>): void {
    this.#control.isolate(nodes);
    this.#host.peers?.isolate(nodes);
  }

  /** Applies the reloadable settings and logs the changes that need a restart. */
  reload(read: () => Config): void {
    try {
      const next = read();
      const plan = planReload(this.#config, next);
      this.#log.level(plan.config.observability.log_level);
      this.#applyReload(plan);
      this.#credentials.settings = next;
    } catch (error) {
      const problem = error instanceof Error ? error.message : String(error);
      const remedy =
        "the previous configuration stays in effect; fix the error and send SIGHUP again";
      this.#log.error("reload-failed", { problem, remedy });
    }
  }

  #applyReload({ config, applied, deferred, texts }: ReloadPlan): void {
    // New certificates would open the listeners again.
    if (this.#stopping) return;
    if (applied.includes("security.tls")) this.#listeners?.renewCertificates(config);
    this.#listeners?.renewSecrets(config);
    this.#dataPeers?.renew(config.peerCredentials);
    this.#control.renew(config.peerCredentials);
    reportCertificates(this.#host, this.#log, config);
    this.#config = config;
    this.#host.input({ kind: "configured", configs: texts });
    this.#listeners?.setLimits(config);
    this.#log.info("reloaded", {
      changed: applied.join(", ") || "nothing",
      ...(deferred.length > 0 && { needsRestart: deferred.join(", ") }),
    });
  }

  /** Shuts down cleanly: stops serving clients and peers, and marks the data directory clean. */
  async stop(cause: StopCause = "signal"): Promise<void> {
    if (this.#stopping) return;
    this.#stopping = true;
    this.#control.announceStop();
    for (const _ of shutDown(this.#stoppingServer(), handoverStallMs[cause])) {
      this.#host.wake();
      await Bun.sleep(1);
    }
    this.#ticker.stop();
    await this.#control.stop();
    this.#host.input({ kind: "stop" });
    // Close the peers first, because replication writes need the store.
    this.#host.peers?.close();
    this.#chunks.close();
    this.#host.remote?.close();
    this.#host.stopReads();
    this.#directory.close(true);
    await this.#host.tracer?.stop();
    this.#host.audit.reportSuppressed();
    await this.#log.last("stopped");
    // Startup is still waiting for the registration and would never return.
    if (this.#listeners === null) process.exit(ExitCode.ok);
    this.#stop(ExitCode.ok);
  }

  #stoppingServer(): StoppingServer {
    const host = this.#host;
    return {
      broker: host.node.broker,
      now: () => performance.now(),
      // A node that has not registered yet has nothing to hand over.
      input: (input) => {
        if (this.#dispatcher !== null) host.input(input);
      },
      stopAccepting: () => {
        if (this.#peerRequests !== null) this.#peerRequests.handler = null;
        this.#listeners?.stopAccepting();
      },
      finishRequests: () =>
        (this.#listeners?.finish() ?? true) && (this.#dispatcher?.producesInFlight ?? 0) === 0,
      hasProducers: () => this.#listeners?.kafka?.hasProducers === true,
      reopen: () => this.#listeners?.kafka?.reopen(),
      confirmResponses: () => this.#peerRequests?.confirmResponses(),
      isConfirming: () => this.#peerRequests?.isConfirming === true,
      closeClients: () => {
        this.#listeners?.closeAll();
        this.#api?.stop();
      },
      log: (event, fields) => this.#log.info(event, fields),
    };
  }

  #tick(now: number, intervalMs: number): void {
    this.#loopMonitor.recordTick(now, intervalMs);
    this.#periodicGc.tick();
    this.#memoryWatch.tick(now);
    this.#isScanning = this.#host.sockets.tick(this.#host.now());
    countActivity(this.#host.activity, Activity.ticks);
    this.#host.input({ kind: "tick", now: Math.floor(now), wall: Date.now(), intervalMs });
    const { image, partitions, peerProbes } = this.#host.node.broker;
    this.#host.activity[Activity.silentPeerCount] = peerProbes.silentPeerCount;
    this.#host.activity[Activity.metadataIndex] = image.index;
    this.#host.activity[Activity.diskWaitMs] = partitions.diskWatch.waitMs;
    this.#host.flush();
    if (now >= this.#diskSpaceAt) void this.#measureDiskSpace(now);
    const { history } = this.#host;
    if (history.isDue && !this.#stopping) {
      void history.sample(this.#host.produceLatency(), this.#requestAt);
      void history.traffic.copyPeers(async (node, request) =>
        this.#peerRequests?.send(node, request),
      );
    }
    if (now < this.#sweptAt + sweepMs) return;
    this.#sweptAt = now;
    void this.#credentials.poll(now);
    this.#host.tracer?.sweep();
    // Also without a machine, because a node that has been connected once stays ready.
    const notReadyReasons = this.#notReadyReasons();
    this.#machine?.reportReadiness(notReadyReasons);
    this.#peerRequests?.checkLiveness();
    this.#listeners?.sweep(this.#host.now());
  }

  /** One call at a time, because statfs blocks a thread of the pool while a volume is unreachable. */
  async #measureDiskSpace(now: number): Promise<void> {
    this.#diskSpaceAt = Infinity;
    const space = await diskSpaceOf(this.#config.server.data_dir);
    this.#diskSpaceAt = now + diskSpaceIntervalMs;
    if (this.#stopping) return;
    this.#host.input({ kind: "disk-space", ...space });
    const count = this.#directory.log.stats()["streams_deleted"] ?? 0;
    this.#host.input({ kind: "deleted-streams", count });
    this.#reserveSpaceForLog(this.#host.node.broker.partitions.disk.isWritable);
  }

  /** The margin lets the log take another segment before compaction has returned its space. */
  #reserveSpaceForLog(isWritable: boolean): void {
    const { totalBytes } = this.#host.node.broker.partitions.disk;
    const margin = Math.min(this.#config.storage.segment_max_size, totalBytes / 20);
    const neededBytes = this.#directory.log.stats()["space_required"] ?? 0;
    this.#chunks.reservedBytes = isWritable ? neededBytes + margin : 0;
  }

  async #logDiskState(isWritable: boolean): Promise<void> {
    this.#reserveSpaceForLog(isWritable);
    const dataDir = resolve(this.#config.server.data_dir);
    const stats = this.#directory.log.stats();
    const neededBytes = stats["space_required"] ?? 0;
    const { freeBytes } = await diskSpaceOf(dataDir);
    // Recycling a segment also ends the condition, so `freeBytes` may still be small.
    if (isWritable) return this.#log.info("disk-recovered", { dataDir, freeBytes });
    const impact =
      "writes that need this disk fail with KAFKA_STORAGE_ERROR; reads and deletions still work";
    if (stats["positions_exhausted"] === 1) {
      const remedy = "the data directory has no log positions left; replace it like a failed disk";
      return this.#log.error("log-positions-exhausted", { dataDir, impact, remedy });
    }
    if (freeBytes >= neededBytes) {
      const remedy = "check the directory's permissions, the open file limit and dmesg";
      return this.#log.error("segment-creation-failed", { dataDir, freeBytes, impact, remedy });
    }
    const remedy = "free disk space, or delete topics or records; writes resume automatically";
    this.#log.warn("disk-full", { dataDir, freeBytes, neededBytes, impact, remedy });
  }

  #reportCorruption(at: Completion, slot: Slot | null): void {
    const { image } = this.#host.node.broker;
    this.#log.error("corruption", {
      topic: (slot === null ? undefined : image.slotTopic(slot)?.name) ?? "",
      partition: slot === null ? -1 : image.slotPartition(slot),
      ...corruptionFields("log", at),
    });
  }

  /** Exits immediately, without a clean mark, because nothing more may be acknowledged. */
  #fatal(error: FatalError): void {
    process.stderr.write(`pyralog: ${error.message}\n`);
    process.exit(error.code);
  }
}

/** Returns null, without loading the SDK, if no collector is configured. */
async function startTracer(
  { observability }: Config,
  host: Host,
  log: Log,
): Promise<Host["tracer"]> {
  if (observability.tracing_endpoint === null) return null;
  const { Tracer } = await import("./observability/tracing/tracer.ts");
  return Tracer.start({
    endpoint: observability.tracing_endpoint,
    protocol: observability.tracing_protocol,
    sampleRatio: observability.tracing_sample_ratio,
    image: host.node.broker.image,
    log,
    send: (to, frame) => host.transmit(to, [frame]),
  });
}

/** Returns -1 if statfs fails. */
async function diskSpaceOf(
  path: string,
): Promise<{ readonly totalBytes: number; readonly freeBytes: number }> {
  try {
    const { blocks, bavail, bsize } = await statfs(path);
    // Elastic network file systems report exabytes.
    const bytesOf = (count: number): number => Math.min(count * bsize, Number.MAX_SAFE_INTEGER);
    return { totalBytes: bytesOf(blocks), freeBytes: bytesOf(bavail) };
  } catch {
    return { totalBytes: -1, freeBytes: -1 };
  }
}

function diskFailure(config: Config, number: number): string {
  return `a write or sync of the log in ${config.server.data_dir} failed (error ${number}). Nothing after the last durable position was acknowledged. Check the disk; the next start re-validates the log.`;
}

function certificatesOf({ certificates: client, peerCredentials: { tls: peer } }: Config) {
  return Object.entries({ client, peer }).flatMap(([use, pair]) =>
    pair === null ? [] : { use, ...describeCertificate(pair.cert) },
  );
}

/** Such metadata loads, for example after an upgrade or with a lower limit. */
function reportExcessMetadata(host: Host, log: Log): void {
  const { image, settings } = host.node.broker;
  const weightBytes = totalMetadataWeightOf(image);
  const limitBytes = Math.floor(metadataWeightMaxOf(settings));
  if (weightBytes <= limitBytes) return;
  log.warn("metadata-over-limit", {
    weightBytes,
    limitBytes,
    impact:
      "this node may exceed server.memory_limit, and rejects new topics and partitions while it is the controller",
    remedy: 'raise server.memory_limit, or delete what "pyralog health --memory" shows as metadata',
  });
}

function reportCertificates(host: Host, log: Log, config: Config): void {
  const expiresAt = Math.min(...certificatesOf(config).map(({ until }) => Date.parse(until)));
  host.input({ kind: "certificates", expiresAt });
  const remedy = "replace the certificate and key files";
  for (const details of certificatesOf(config)) {
    if (details.until > new Date().toISOString()) log.info("certificate", details);
    else log.warn("certificate-expired", { ...details, remedy });
  }
}

/** Starts the replication listener. Returns null if none is configured. */
function listenForPeers(config: Config, host: Host, diskId: string, log: Log): DataPeers | null {
  const { peer_addr, node_id } = config.server;
  const address = replicationAddress(config.server);
  if (peer_addr === null || address === null) return null;
  const levels = { featureLevelMax, featureLevel: featureLevelMin };
  const self = { node: nodeId(node_id), disk: diskId, cluster: null, ...levels };
  try {
    return new DataPeers({
      self: { ...self, ...config.peerCredentials },
      hostname: parseAddress(address).host,
      port: parseAddress(address).port,
      host,
      log,
    });
  } catch (error) {
    throw bindFailure(address, error, "server.replication_addr=127.0.0.1:PORT");
  }
}
