// The schemas of mirrored records: which registry the commands copy, and what they do about an ID that the
// destination lacks or has given to another schema (ADR 387).

import type { VersionView } from "../../api/http/app.ts";
import type { TopicMetadata } from "../../client/client.ts";
import type { MirrorReport } from "../../contracts/operations/mirror.ts";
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
  idMaxOf,
  type ImportResult,
  importRegistry,
  importVersions,
  readRegistry,
  reserveIds,
  throwFailures,
  topicOf,
} from "./import.ts";
import { UsedSchemas, type Uses } from "./used_schemas.ts";

interface Flags extends ClusterTarget {
  /** A registry's URL, or false with --no-schemas. By default, the topics' schemas of a Pyralog source are copied. */
  readonly schemas?: string | false;
}

/** How often a running mirror reads the whole registry although it has seen no change. */
const refreshMs = 30_000;
const absentIdsMax = 100_000;
const addFlag =
  "add --schemas URL to copy the registry, or --no-schemas if the applications keep their registry";

export class MirroredSchemas {
  readonly #flags: Flags;
  readonly #clusters: mirror.Clusters;
  /** The source's. */
  readonly #profile: Profile | null;
  #imported: ImportResult | undefined;
  /** Keeps the samples of a running mirror. */
  readonly #used: UsedSchemas;
  /** Sampled IDs that the source's registry does not have. */
  readonly #absentIds = new Set<number>();
  /** The last copy of a running mirror, with the end that the registry's topic had before it. */
  #last: {
    end: number | null;
    at: number;
    topics: ReadonlySet<string>;
    problems: Promise<mirror.SchemaProblems>;
  } | null = null;

  constructor(flags: Flags, clusters: mirror.Clusters, profile: Profile | null) {
    this.#flags = flags;
    this.#clusters = clusters;
    this.#profile = profile;
    this.#used = new UsedSchemas(clusters.source);
  }

  /** For a running mirror, which calls it often with the names of its topics. */
  async copyIfDue(topics: ReadonlySet<string>): Promise<mirror.SchemaProblems> {
    const end = await mirror.schemasEndOf(this.#clusters.source).catch(() => null);
    const at = performance.now();
    const last = this.#last;
    if (last?.end === end && at - last.at < refreshMs && topics.isSubsetOf(last.topics))
      return last.problems;
    this.#last = { end, at, topics, problems: this.#copy(end, topics) };
    return this.#last.problems;
  }

  async #copy(end: number | null, topics: ReadonlySet<string>): Promise<mirror.SchemaProblems> {
    const none: mirror.SchemaProblems = { failures: new Map(), conflicts: new Map() };
    const source = await this.#connect();
    if (source === null) {
      if (!end || !(await this.#isPyralog())) return { ...none, isUncompared: true };
      throw new Error(`no node of the source has a reachable HTTP listener; ${addFlag}`);
    }
    // The copy itself reports a partition that cannot be sampled.
    const findUses = (all: readonly VersionView[]) => this.#used.find(all, topics, () => {});
    if (this.#flags.schemas !== undefined) {
      const { versions, failures } = await this.#importAll(source);
      if (failures.size === 0) return none;
      return { failures, conflicts: await this.#findConflicts(await findUses(versions), topics) };
    }
    const registry = await readRegistry(source);
    const uses = (await idMaxOf(source)) === 0 ? null : await findUses(registry.versions);
    const failures = await this.#importUsed(source, registry, uses?.used ?? [], topics);
    if (uses === null) return none;
    const conflicts = await this.#findConflicts(uses, topics);
    for (const [topic, id] of await this.#findHidden(source, uses)) {
      const message = `${describeHidden([topic, id])}; ${rightsAdvice}`;
      const ours = await findSchema(await connectRegistry(this.#flags), id);
      // An ID that the destination has may belong to another schema.
      (ours === null ? failures : conflicts).set(topic, message);
    }
    return { failures, conflicts };
  }

  async #importAll(source: Call): Promise<ImportResult> {
    const findOwnership = () => mirror.findOwnership(this.#clusters);
    this.#imported = await importRegistry(this.#flags, source, this.#imported, findOwnership);
    return this.#imported;
  }

  /** Returns a message for each subject that the topics need, and that is not copied in full. */
  async #importUsed(
    source: Call,
    registry: ImportResult,
    used: readonly VersionView[],
    topics: ReadonlySet<string>,
  ): Promise<Map<string, string>> {
    // A failover must not give another schema the ID of one that is registered a moment before it. A mirror
    // that lacks the right to prevent that reports it once its topics have a schema.
    await reserveIds(this.#flags, source, registry.versions).catch((error: unknown) => {
      if (used.length > 0) throw error;
    });
    const findOwnership = () => mirror.findOwnership(this.#clusters);
    this.#imported = await importVersions(this.#flags, source, used, this.#imported, findOwnership);
    const unread = registry.failures.entries().filter(([subject]) => topics.has(topicOf(subject)));
    return new Map([...unread, ...this.#imported.failures]);
  }

  /** Returns a message for each topic with an ID that belongs to another schema in the destination. */
  async #findConflicts({ used, usedBy }: Uses<VersionView>, topics: ReadonlySet<string>) {
    const { conflicts } = await this.#compare(used);
    const byTopic = new Map<string, string>();
    for (const topic of conflicts.size > 0 ? topics : []) {
      const [message] = usedBy(topic).flatMap(({ id }) => conflicts.get(id) ?? []);
      if (message !== undefined) byTopic.set(topic, `${message}; ${conflictAdvice}`);
    }
    return byTopic;
  }

  /** Returns, by topic, a sampled ID that the source's registry has but does not show to this user. */
  async #findHidden(source: Call, { unlisted }: Uses<unknown>): Promise<Map<string, number>> {
    const hidden = new Map<string, number>();
    if (this.#absentIds.size >= absentIdsMax) this.#absentIds.clear();
    await mirror.forEachConcurrently(unlisted, async ([topic, ids]) => {
      for (const id of ids.filter((each) => !this.#absentIds.has(each)))
        try {
          if ((await findSchema(source, id)) === null) this.#absentIds.add(id);
        } catch (error) {
          if (!(error instanceof CommandError) || error.code !== CommandExit.rejected) throw error;
          hidden.set(topic, id);
        }
    });
    return hidden;
  }

  /** Returns what keeps the records of these topics from decoding in the destination. Changes nothing. */
  async check(topics: readonly TopicMetadata[]): Promise<mirror.Finding[]> {
    const level = this.#flags.schemas === false ? "warning" : "error";
    try {
      const source = await this.#connect();
      const registry = source && (await readRegistry(source));
      const all = registry?.versions ?? (await mirror.readSchemasTopic(this.#clusters.source));
      const { used, hidden, unknown } = await this.#findUsed(source, all ?? [], topics);
      const { conflicts, missing } = await this.#compare(used);
      const uncopied = source === null ? missing.map((message) => `${message}; ${addFlag}`) : [];
      return [
        ...[...conflicts.values()].sort().map((message) => findingOf(level, message)),
        ...hidden.map((message) => findingOf(level, `${message}; ${rightsAdvice}`)),
        ...[...uncopied, ...unknown].map((message) => findingOf("warning", message)),
      ];
    } catch (error) {
      return [findingOf(level, `cannot compare the schemas: ${mirror.messageOf(error)}`)];
    }
  }

  /** Runs once the source has stopped. Throws unless the records of these topics will decode. */
  async copyForPromotion(topics: readonly TopicMetadata[]): Promise<void> {
    const warn = (message: string) => printMessage(escapeControls(`warning: ${message}`));
    const refuse = (messages: readonly string[], advice: string) => {
      if (messages.length === 0) return;
      const message = `nothing was promoted: ${messages.join("\n")}`;
      throw new CommandError(CommandExit.failed, message, advice);
    };
    if (this.#flags.schemas === false) {
      for (const { message } of await this.check(topics)) warn(message);
      return;
    }
    const { used, hidden, unknown } = await this.#copyOnce(topics);
    unknown.forEach(warn);
    refuse(hidden, rightsAdvice);
    const { conflicts, missing } = await this.#compare(used);
    refuse([...conflicts.values()].sort(), conflictAdvice);
    refuse(missing, addFlag);
  }

  /** Throws if a subject fails. Without a registry to copy, it only finds the schemas in the source's topic. */
  async #copyOnce(topics: readonly TopicMetadata[]) {
    const source = await this.#connect();
    if (source === null) {
      const all = await mirror.readSchemasTopic(this.#clusters.source);
      return this.#findUsed(null, all ?? [], topics);
    }
    if (this.#flags.schemas !== undefined) {
      const { versions, failures } = await this.#importAll(source);
      throwFailures(failures, conflictAdvice);
      return this.#findUsed(source, versions, topics);
    }
    const registry = await readRegistry(source);
    const found = await this.#findUsed(source, registry.versions, topics);
    const failures = await this.#importUsed(source, registry, found.used, namesOf(topics));
    throwFailures(failures, conflictAdvice);
    return found;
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
        async (versions) =>
          this.#flags.schemas === undefined
            ? (await new UsedSchemas(this.#clusters.destination).find(versions, returning)).used
            : versions,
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
   * Takes a new sample. `hidden` has a message for each topic with a schema that the source's registry does not
   * show to this user, and `unknown` for each other topic with what looks like an ID that `all` lacks.
   */
  async #findUsed<T extends mirror.NamedSchema>(
    source: Call | null,
    all: readonly T[],
    topics: readonly TopicMetadata[],
  ) {
    const uses = await new UsedSchemas(this.#clusters.source).find(all, namesOf(topics));
    const hidden =
      source === null ? new Map<string, number>() : await this.#findHidden(source, uses);
    const unknown = [...uses.unlisted]
      .filter(([topic]) => !hidden.has(topic))
      .map(
        ([topic, [id]]) =>
          `records of ${topic} seem to have schema ID ${id}, which may mean something else in the destination; ${source === null ? addFlag : "the source's registry lacks that ID"}`,
      );
    return { used: uses.used, hidden: Array.from(hidden, describeHidden), unknown };
  }

  /** Returns a message for each ID that has another schema in the destination, and one for those that it lacks. */
  async #compare(used: readonly mirror.NamedSchema[]) {
    const conflicts = new Map<number, string>();
    const lacking: mirror.NamedSchema[] = [];
    if (used.length === 0) return { conflicts, missing: [] };
    const call = await connectRegistry(this.#flags);
    const byId = new Map(used.map((each) => [each.id, each]));
    await mirror.forEachConcurrently(byId.values(), async (theirs) => {
      const { id, subject } = theirs;
      const ours = await findSchema(call, id);
      if (ours === null) lacking.push(theirs);
      else if (!isSame(ours, theirs))
        conflicts.set(
          id,
          `schema ID ${id} of "${subject}" belongs to another schema in the destination`,
        );
    });
    const missing = lacking
      .slice(0, 1)
      .map(
        ({ subject }) =>
          `the destination lacks ${plural(lacking.length, "schema")} of the source, such as one of "${subject}"`,
      );
    return { conflicts, missing };
  }
}

/**
 * For a failover, which has no source to compare with. Returns a message for each topic that must stay
 * read-only, because its records could decode with another schema.
 */
export async function findFailoverConflicts(
  target: ClusterTarget,
  destination: mirror.Cluster,
  topics: readonly TopicMetadata[],
  reports: ReadonlyMap<string, MirrorReport>,
): Promise<Map<string, string>> {
  const conflicts = new Map<string, string>();
  const warn = (message: string) => printMessage(escapeControls(`warning: ${message}`));
  const uncompared = topics.filter(({ name }) => reports.get(name)?.hasUncomparedSchemas);
  try {
    const samples =
      uncompared.length === 0 ? [] : await mirror.sampleSchemaIds(destination, uncompared);
    let registry: Call | undefined;
    for (const [topic, ids] of samples) {
      const describe = (id: number) => `records of ${topic} seem to have schema ID ${id}`;
      for (const id of ids) {
        registry ??= await connectRegistry(target);
        if ((await findSchema(registry, id)) === null) continue;
        conflicts.set(topic, `${describe(id)}, which ${uncomparedAdvice}`);
        break;
      }
      const [first] = ids;
      if (first !== undefined && !conflicts.has(topic))
        warn(`${describe(first)}, which this cluster lacks; ${importAdvice}`);
    }
  } catch (error) {
    // An unavailable partition or registry must not prevent a failover.
    warn(`cannot check the schemas: ${mirror.messageOf(error)}`);
  }
  for (const { name } of topics) {
    const report = reports.get(name);
    if (report?.hasSchemaConflict) conflicts.set(name, report.error ?? "");
  }
  return conflicts;
}

const uncomparedAdvice =
  "the mirror could not compare with this cluster's schema of that ID; add --no-schemas if you have imported the source's schemas, or if the applications keep the source's registry";

const importAdvice =
  "if the applications will use this cluster's registry, import the source's schemas before a new schema gets that ID";

const conflictAdvice =
  "free those IDs in the destination's registry, or add --no-schemas if the applications keep the source's registry";

const rightsAdvice =
  "give the source's user Describe on that subject, or add --no-schemas if the applications keep the source's registry";

const namesOf = (topics: readonly TopicMetadata[]) => new Set(topics.map(({ name }) => name));

function describeHidden([topic, id]: readonly [string, number]): string {
  return `records of ${topic} have schema ID ${id}, whose subject the source's user cannot read`;
}

type Content = Omit<mirror.NamedSchema, "subject" | "version" | "id">;

function findSchema(registry: Call, id: number): Promise<Content | null> {
  return ignoreNotFound(registry<Content>("GET", pathOf("schemas", "ids", id)));
}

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
