// The schemas of mirrored records: which registry the commands copy, and what they do about an ID that the
// destination lacks or has given to another schema (ADR 387).

import type { TopicMetadata } from "../../client/client.ts";
import * as mirror from "../../mirror/mirror.ts";
import { plural } from "../../text/plural.ts";
import type { ClusterTarget } from "../cluster.ts";
import { CommandError, CommandExit } from "../command_error.ts";
import { resolveCredentials } from "../credentials.ts";
import type { Profile } from "../profiles.ts";
import { escapeControls, printMessage } from "../terminal.ts";
import { type Call, connectRegistry, ignoreNotFound, pathOf } from "./connection.ts";
import {
  connectSource,
  exportMissing,
  type ImportResult,
  importRegistry,
  listVersions,
  reserveIds,
  throwFailures,
  topicOf,
} from "./import.ts";

interface Flags extends ClusterTarget {
  /** A registry's URL, or false with --no-schemas. By default, that of a Pyralog source is copied. */
  readonly schemas?: string | false;
}

/** How often a running mirror reads the whole registry although it has seen no change. */
const refreshMs = 30_000;
const addFlag =
  "add --schemas URL to copy the registry, or --no-schemas if the applications keep their registry";

export class MirroredSchemas {
  readonly #flags: Flags;
  readonly #clusters: mirror.Clusters;
  /** The source's. */
  readonly #profile: Profile | null;
  #imported: ImportResult | undefined;
  #hasReserved = false;
  /** The last copy of a running mirror, with the end that the registry's topic had before it. */
  #last: { end: number | null; at: number; failures: Promise<ImportResult["failures"]> } | null =
    null;

  constructor(flags: Flags, clusters: mirror.Clusters, profile: Profile | null) {
    this.#flags = flags;
    this.#clusters = clusters;
    this.#profile = profile;
  }

  /** For a running mirror, which calls it often. Returns a message for each subject that failed. */
  async copyIfDue(): Promise<ImportResult["failures"]> {
    const end = await mirror.schemasEndOf(this.#clusters.source).catch(() => null);
    const at = performance.now();
    if (this.#last?.end !== end || at - this.#last.at >= refreshMs)
      this.#last = { end, at, failures: this.#copy(end) };
    return this.#last.failures;
  }

  async #copy(end: number | null): Promise<ImportResult["failures"]> {
    const source = await this.#connect();
    if (source === null) {
      if (!end || !(await this.#isPyralog())) return new Map();
      throw new Error(`no node of the source has a reachable HTTP listener; ${addFlag}`);
    }
    const isDefault = this.#flags.schemas === undefined;
    if (isDefault && (await source<string[]>("GET", "/subjects?deleted=true")).length === 0) {
      // A failover must not give another schema the ID of one that is registered a moment before it. A
      // mirror that lacks the right to prevent that reports it once the source has a schema.
      if (!this.#hasReserved)
        this.#hasReserved = await reserveIds(this.#flags).then(
          () => true,
          () => false,
        );
      return new Map();
    }
    this.#imported = await this.#import(source);
    return this.#imported.failures;
  }

  #import(source: Call): Promise<ImportResult> {
    const findOwnership = () => mirror.findOwnership(this.#clusters);
    return importRegistry(this.#flags, source, this.#imported, findOwnership);
  }

  /** Returns what keeps the records of these topics from decoding in the destination. Changes nothing. */
  async check(topics: readonly TopicMetadata[]): Promise<mirror.Finding[]> {
    try {
      const source = await this.#connect();
      const { used, unknown } = await this.#findUsed(source, topics);
      const { conflicts, missing } = await this.#compare(used);
      const isOff = this.#flags.schemas === false;
      return [
        ...conflicts.map((message) => findingOf(isOff ? "warning" : "error", message)),
        ...(source === null ? [...missing, ...unknown] : []).map((message) =>
          findingOf("warning", `${message}; ${addFlag}`),
        ),
      ];
    } catch (error) {
      const message = `cannot compare the schemas: ${mirror.messageOf(error)}`;
      return [findingOf(this.#flags.schemas === false ? "warning" : "error", message)];
    }
  }

  /** Runs once the source has stopped. Throws unless the records of these topics will decode. */
  async copyForPromotion(topics: readonly TopicMetadata[]): Promise<void> {
    const { schemas } = this.#flags;
    const warn = (message: string) => printMessage(escapeControls(`warning: ${message}`));
    if (schemas === false) {
      for (const { message } of await this.check(topics)) warn(message);
      return;
    }
    const source = await this.#connect();
    const { used, unknown } = await this.#findUsed(source, topics);
    for (const message of unknown) warn(`${message}; ${addFlag}`);
    if (source !== null && (schemas !== undefined || used.length > 0)) {
      const subjects = new Set(used.map(({ subject }) => subject));
      const { failures } = await this.#import(source);
      const isNeeded = ([subject]: [string, string]) =>
        schemas !== undefined || subjects.has(subject);
      throwFailures(new Map(failures.entries().filter(isNeeded)), conflictAdvice);
    }
    const { conflicts, missing } = await this.#compare(used);
    if (conflicts.length + missing.length === 0) return;
    const message = `nothing was promoted: ${[...conflicts, ...missing].join("\n")}`;
    throw new CommandError(
      CommandExit.failed,
      message,
      conflicts.length > 0 ? conflictAdvice : addFlag,
    );
  }

  /** Gives the source the schemas that were registered since the promotion of the `returning` topics. */
  async copyBack(returning: ReadonlySet<string>): Promise<void> {
    if (this.#flags.schemas === false) return;
    const source = await this.#connect();
    if (source !== null)
      return exportMissing(
        this.#flags,
        source,
        await mirror.findOwnership(this.#clusters),
        returning,
      );
    printMessage(
      "warning: schemas that were registered since the promotion stay behind, and consumers cannot decode records that use them; add --schemas to copy them",
    );
  }

  async #isPyralog(): Promise<boolean> {
    return (await this.#clusters.source.featureLevel()) > 0;
  }

  /** Returns the registry to copy, or null if there is none or its address is unknown. */
  async #connect(): Promise<Call | null> {
    const { schemas } = this.#flags;
    if (schemas !== undefined) return schemas === false ? null : connectSource(schemas);
    if (!(await this.#isPyralog())) return null;
    const { admin, network } = this.#clusters.source;
    const { clusterId } = await network.cluster([]);
    const login = resolveCredentials({}, this.#profile ?? {}, {});
    for await (const address of this.#profile?.http?.split(",") ?? admin.httpUrls()) {
      const url = (address.includes("://") ? address : `http://${address}`).replace(/\/+$/, "");
      const call = connectSource(`${url}/registry`, login);
      // Another cluster may be using that port.
      const found = await call<{ scope?: { clusters?: Record<string, string> } }>(
        "GET",
        "/v1/metadata/id",
      ).catch(() => null);
      if (found?.scope?.clusters?.["kafka-cluster"] === clusterId) return call;
    }
    return null;
  }

  /**
   * `used` has the source's schemas that the topics may need. If the source's schemas cannot be read,
   * `unknown` names the topics whose records look as if they had one.
   */
  async #findUsed(registry: Call | null, topics: readonly TopicMetadata[]) {
    const { source } = this.#clusters;
    const all =
      registry === null ? await mirror.readSchemasTopic(source) : await listVersions(registry);
    const sampled =
      all?.length === 0
        ? new Map<string, Set<number>>()
        : await mirror.sampleSchemaIds(source, topics);
    if (all === null) {
      const describe = ([topic, [id]]: [string, Set<number>]) =>
        `records of ${topic} seem to have schema ID ${id}, which may mean something else in the destination`;
      return { used: [], unknown: Array.from(sampled, describe) };
    }
    const names = new Set(topics.map(({ name }) => name));
    const ids = new Set(sampled.values().flatMap((each) => each));
    const others = new Set((await source.topics(() => true)).topics.keys());
    // A subject that is named after a record type can serve any topic that uses schemas.
    const isUsed = ({ subject, id }: mirror.NamedSchema) =>
      names.has(topicOf(subject)) || ids.has(id) || (ids.size > 0 && !others.has(topicOf(subject)));
    return { used: all.filter(isUsed), unknown: [] };
  }

  /** Returns a message for each ID that has another schema in the destination, and one for those that it lacks. */
  async #compare(used: readonly mirror.NamedSchema[]) {
    const conflicts: string[] = [];
    const lacking: mirror.NamedSchema[] = [];
    if (used.length === 0) return { conflicts, missing: [] };
    const call = await connectRegistry(this.#flags);
    const byId = new Map(used.map((each) => [each.id, each]));
    await mirror.forEachConcurrently(byId.values(), async (theirs) => {
      const { id, subject } = theirs;
      const ours = await ignoreNotFound(call<Content>("GET", pathOf("schemas", "ids", id)));
      if (ours === null) lacking.push(theirs);
      else if (!isSame(ours, theirs))
        conflicts.push(
          `schema ID ${id} of "${subject}" belongs to another schema in the destination`,
        );
    });
    const missing = lacking
      .slice(0, 1)
      .map(
        ({ subject }) =>
          `the destination lacks ${plural(lacking.length, "schema")} of the source, such as one of "${subject}"`,
      );
    return { conflicts: conflicts.sort(), missing };
  }
}

const conflictAdvice =
  "free those IDs in the destination's registry, or add --no-schemas if the applications keep the source's registry";

type Content = Omit<mirror.NamedSchema, "subject" | "id">;

/** Registries differ in their GUIDs, and in how they lay out a schema's text. */
function isSame(a: Content, b: Content): boolean {
  if (a.guid !== undefined && a.guid === b.guid) return true;
  return Bun.deepEquals(
    [parse(a.schema), a.references ?? []],
    [parse(b.schema), b.references ?? []],
  );
}

function parse(schema: string): unknown {
  try {
    return JSON.parse(schema);
  } catch {
    return schema.replace(/\s+/g, "");
  }
}

function findingOf(level: mirror.Finding["level"], message: string): mirror.Finding {
  return { level, subject: "schemas", message };
}
