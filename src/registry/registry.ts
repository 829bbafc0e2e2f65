// A schema registry with the behavior of Confluent's. The server supplies the log that stores it and
// the worker that parses schemas. Methods reject with a `RegistryError`.
//
// Invariants: an ID never identifies two schemas, and a new version was checked against exactly the
// versions that precede it in the log. Both follow from the conditional append in store.ts.

import {
  deriveGuid,
  guidOf,
  hasSameAttributes,
  type Level,
  type Mode,
  type Reference,
  RegistryCode,
  RegistryError,
  registryLimits,
  type Schema,
  type SchemaVersion,
  type Source,
  type SubjectConfig,
} from "./contract.ts";
import type { RunTask, Tasks } from "./formats/tasks.ts";
import {
  checkNewSubjectName,
  checkSubjectName,
  checkWritable,
  type Plan,
  planConfig,
  planDeleteSubject,
  planDeleteVersion,
  planMode,
  tombstoneOf,
} from "./plans.ts";
import type { Lineage } from "./records.ts";
import type { RegistryState } from "./state.ts";
import { RegistryStore, type SchemaLog, type Writer } from "./store.ts";

export type { LogRecord } from "./records.ts";
export type { RegistryState } from "./state.ts";
export { type LogSnapshot, RegistryStore, type SchemaLog, type Writer } from "./store.ts";

export interface SchemaRequest extends Schema {
  readonly subject: string;
  readonly normalize: boolean;
  /** Required in IMPORT mode, and not allowed otherwise. */
  readonly id: number | null;
  /** The GUID to keep with an imported ID. */
  readonly guid: string | null;
  /** Outside IMPORT mode, it must be the next version. */
  readonly version: number | null;
}

/** Null if the schema cannot be parsed, which only an import or a copied log allows. */
type Digests = ReturnType<Tasks["digest"]>;

/** A parsed request, with the text to store. */
type Candidate = SchemaRequest & {
  readonly digests: Digests;
  readonly defect: string | null;
  /** The `level/ID` of each comparison that has passed, so that a repeated plan needs no worker. */
  readonly compatible: Set<string>;
  /** Likewise, the versions whose references could not be collected. */
  readonly unresolved: WeakSet<SchemaVersion>;
};

export interface Registration {
  readonly stored: SchemaVersion;
  /** The soft-deleted versions with the same schema, which are deleted permanently. */
  readonly replacedVersions: readonly number[];
}

function notPermitted(message: string): RegistryError {
  return new RegistryError(RegistryCode.notPermitted, message);
}

/** Returns null instead of rejecting an invalid schema or a missing reference. */
async function unlessInvalid<T>(parse: () => Promise<T>): Promise<T | null> {
  try {
    return await parse();
  } catch (error) {
    if (error instanceof RegistryError && error.status === 422) return null;
    throw error;
  }
}

function checkSize(schema: Schema): void {
  const { schemaBytesMax } = registryLimits;
  if (Buffer.byteLength(JSON.stringify(schema)) <= schemaBytesMax) return;
  throw new RegistryError(
    RegistryCode.schemaTooLarge,
    `The schema exceeds ${schemaBytesMax} bytes. Split it with references.`,
  );
}

function checkNoDefect({ defect }: Candidate): void {
  if (defect !== null)
    throw new RegistryError(RegistryCode.invalidSchema, `Invalid schema: ${defect}`);
}

/** A request without a data contract keeps that of `base`. */
function inherit(
  { schemaType, schema, references, metadata, ruleSet }: Schema,
  base: Schema | undefined,
): Schema {
  return {
    schemaType,
    schema,
    references,
    metadata: metadata ?? base?.metadata,
    ruleSet: ruleSet ?? base?.ruleSet,
  };
}

const digestsByVersion = new WeakMap<SchemaVersion, Digests>();

export class SchemaRegistry {
  readonly store: RegistryStore;
  readonly run: RunTask;
  readonly nextSlice: () => Promise<void>;

  /** All readers that shared a sync would resume at once, so each then waits for `nextSlice`. */
  constructor(log: SchemaLog | RegistryStore, run: RunTask, nextSlice = () => Promise.resolve()) {
    this.nextSlice = nextSlice;
    this.store = log instanceof RegistryStore ? log : new RegistryStore(log);
    this.run = run;
  }

  /** Returns a state with every write that any node acknowledged before this call. */
  async current(): Promise<RegistryState> {
    await this.store.sync();
    await this.nextSlice();
    return this.store.state;
  }

  /** The next new schema gets a higher ID than this. */
  async idMax(): Promise<number> {
    const { lineage } = await this.store.sync();
    return this.store.state.idMax(lineage);
  }

  /** Returns the subject's version with this schema, and creates it if there is none. */
  async register(request: SchemaRequest, writer?: Writer<Registration>): Promise<SchemaVersion> {
    const current = await this.current();
    checkSubjectName(current, request.subject);
    if (request.id === null) checkNewSubjectName(current, request.subject);
    const candidate = await this.#parse(current, request);
    // Serializers register at every start, which need not wait for other writes.
    const existing =
      request.id === null && (await this.#findVersion(this.store.state, candidate, false));
    if (existing) return existing;
    let replacedVersions: readonly number[] = [];
    const plan = async (state: RegistryState, lineage: Lineage): Promise<Plan<Registration>> => {
      const { changes, result } = await this.#planRegister(state, lineage, candidate);
      // After an append whose response was lost, the next plan finds nothing left to change.
      if (changes.length > 0)
        replacedVersions = changes.flatMap((each) =>
          each.kind === "schema" && each.value === null ? [each.version] : [],
        );
      return { changes, result: { stored: result, replacedVersions } };
    };
    return (await this.store.write(plan, true, writer)).stored;
  }

  async lookUp(request: SchemaRequest, includeDeleted: boolean): Promise<SchemaVersion> {
    const state = await this.current();
    state.requireSubject(request.subject, includeDeleted);
    const found = await this.#findVersion(state, await this.#parse(state, request), includeDeleted);
    if (found !== undefined) return found;
    throw new RegistryError(
      RegistryCode.schemaNotFound,
      `Schema not found in subject '${request.subject}'.`,
    );
  }

  /** Returns the incompatibilities with one version, or with those that a registration would check. */
  async check(request: SchemaRequest, version: number | null): Promise<string[]> {
    const state = await this.current();
    const { subject } = request;
    const all = state.versionsOf(subject);
    const versions =
      version === null
        ? all
        : version < 0
          ? all.slice(-1)
          : [state.requireVersion(subject, version)];
    const candidate = await this.#parse(state, request);
    checkNoDefect(candidate);
    return this.#findIncompatibilities(state, candidate, versions);
  }

  /** Returns a Protobuf schema as a FileDescriptorProto in base64. */
  async serialize(version: SchemaVersion): Promise<string> {
    return this.run("serialize", this.store.state.sourceOf(version));
  }

  deleteVersion(
    subject: string,
    version: number,
    isPermanent: boolean,
    writer?: Writer<number>,
  ): Promise<number> {
    return this.store.write(
      (state) => planDeleteVersion(state, subject, version, isPermanent),
      false,
      writer,
    );
  }

  /** A permanent deletion that exceeds a batch takes several writes. A retry deletes what is left. */
  async deleteSubject(
    subject: string,
    isPermanent: boolean,
    writer?: Writer<number[]>,
  ): Promise<number[]> {
    let hasMore = true;
    const plan = (state: RegistryState): Plan<number[]> => {
      const planned = planDeleteSubject(state, subject, isPermanent);
      hasMore = planned.isPartial;
      return planned;
    };
    const parts: number[][] = [];
    while (hasMore) parts.unshift(await this.store.write(plan, false, writer));
    return parts.flat();
  }

  setConfig(subject: string | null, update: SubjectConfig | null, writer?: Writer<SubjectConfig>) {
    const plan = (state: RegistryState) => planConfig(state, subject, update);
    return this.store.write<ReturnType<RegistryState["configOf"]>>(plan, update !== null, writer);
  }

  /** New schemas then get IDs above `reservedIds`. */
  setMode(
    subject: string | null,
    mode: Mode | null,
    force = false,
    writer?: Writer<Mode>,
    reservedIds = 0,
  ): Promise<Mode> {
    return this.store.write(
      (state, lineage) => {
        const plan = planMode(state, subject, mode, force);
        const mark = { kind: "id-mark", value: { ...lineage, idMax: reservedIds } } as const;
        return reservedIds > 0 ? { ...plan, changes: [...plan.changes, mark] } : plan;
      },
      mode !== null,
      writer,
    );
  }

  async #parse(state: RegistryState, request: SchemaRequest): Promise<Candidate> {
    checkSize(request);
    const isImport = request.id !== null;
    const normalize =
      request.normalize || (!isImport && state.configOf(request.subject).normalize === true);
    // Pins a reference to "latest". That takes a scan of the subject, and thousands can name the same.
    const pinned = new Map<string, number>();
    const pin = (reference: Reference): number => {
      const key = `${reference.version}/${reference.subject}`;
      const version = pinned.get(key) ?? state.resolve(reference, true).version;
      pinned.set(key, version);
      return version;
    };
    const references = request.references.map((each) => ({
      name: each.name,
      subject: each.subject,
      version: isImport && each.version > 0 ? each.version : pin(each),
    }));
    const describe = () =>
      this.run("describe", state.sourceOf({ ...request, references }), normalize);
    // Records may carry the ID, so an import keeps even a schema that only its old registry can parse.
    const { text, ...description } = (await (isImport ? unlessInvalid(describe) : describe())) ?? {
      text: request.schema,
      digests: null,
      defect: null,
    };
    const candidate = { ...request, ...description, normalize, references, schema: text };
    checkSize(candidate);
    return { ...candidate, compatible: new Set(), unresolved: new WeakSet() };
  }

  async #digestsOf(
    state: RegistryState,
    candidate: Candidate,
    stored: SchemaVersion,
  ): Promise<Digests> {
    const known = digestsByVersion.get(stored);
    if (known !== undefined) return known;
    // Only this request remembers a missing reference, because it can be imported later.
    if (candidate.unresolved.has(stored)) return null;
    const source = await unlessInvalid(async () => state.sourceOf(stored));
    if (source === null) {
      candidate.unresolved.add(stored);
      await this.nextSlice();
      return null;
    }
    const digests = await this.run("digest", source);
    digestsByVersion.set(stored, digests);
    return digests;
  }

  async #isSame(
    state: RegistryState,
    candidate: Candidate,
    stored: SchemaVersion,
    form: keyof NonNullable<Digests> = candidate.normalize ? "normalized" : "canonical",
  ): Promise<boolean> {
    const digest = candidate.digests?.[form] ?? null;
    if (form === "resolved" && digest === null) return false;
    // A generated class has its references inline.
    const isInline = form === "resolved" && candidate.references.length === 0;
    const { references } = isInline ? stored : candidate;
    if (!hasSameAttributes(inherit({ ...candidate, references }, stored), stored)) return false;
    if (candidate.schema === stored.schema) return true;
    return (await this.#digestsOf(state, candidate, stored))?.[form] === digest;
  }

  /** Prefers a version that is written the same way to one that only defines the same types. */
  async #findVersion(
    state: RegistryState,
    candidate: Candidate,
    includeDeleted: boolean,
  ): Promise<SchemaVersion | undefined> {
    const selected = state
      .versionsOf(candidate.subject, includeDeleted)
      .filter(
        (stored) =>
          (candidate.version ?? stored.version) === stored.version &&
          (candidate.id ?? stored.id) === stored.id &&
          (candidate.guid ?? guidOf(stored)) === guidOf(stored),
      )
      .reverse();
    for (const form of [undefined, "resolved"] as const)
      for (const stored of selected)
        if (await this.#isSame(state, candidate, stored, form)) return stored;
    return undefined;
  }

  async #planRegister(
    state: RegistryState,
    lineage: Lineage,
    candidate: Candidate,
  ): Promise<Plan<SchemaVersion>> {
    const { subject } = candidate;
    const existing = await this.#findVersion(state, candidate, false);
    if (existing !== undefined) return { changes: [], result: existing };
    checkWritable(state, subject);
    const isImport = state.modeOf(subject) === "IMPORT";
    if (isImport && candidate.id === null)
      throw notPermitted(`Subject '${subject}' is in IMPORT mode, so the request needs an id.`);
    if (!isImport && candidate.id !== null)
      throw notPermitted(
        `Subject '${subject}' is not in IMPORT mode, so the request must not have an id.`,
      );
    for (const reference of isImport ? [] : candidate.references) state.resolve(reference, false);
    // The text to store can be longer than the request's, so it may exceed the limit on references.
    if (!isImport) state.sourceOf(candidate);

    const all = state.versionsOf(subject, true);
    const next = (all.at(-1)?.version ?? 0) + 1;
    const version = candidate.version ?? next;
    const schema =
      candidate.id === null
        ? await this.#checkEvolution(state, candidate, next)
        : await this.#checkImport(state, candidate, candidate.id, version);
    const [twin] =
      candidate.id === null ? [state.findIdentical(schema)] : state.versionsWithId(candidate.id);
    const id = candidate.id ?? twin?.id ?? state.idMax(lineage) + 1;
    const guid = candidate.guid ?? twin?.guid;
    if (Math.max(id, version) > registryLimits.idMax)
      throw notPermitted(`The next ID or version would exceed ${registryLimits.idMax}.`);
    const value = {
      ...schema,
      subject,
      version,
      id,
      guid: guid === deriveGuid(schema) ? undefined : guid,
      deleted: false,
    };
    // As in Confluent, registering a soft-deleted schema again replaces its old version.
    const replaced = all.filter(
      (each) =>
        !isImport && each.deleted && each.id === id && state.referrersOf(each, true).length === 0,
    );
    return {
      changes: [{ kind: "schema", subject, version, value }, ...replaced.map(tombstoneOf)],
      result: value,
    };
  }

  /** Returns the schema to store. */
  async #checkEvolution(state: RegistryState, candidate: Candidate, next: number): Promise<Schema> {
    const { subject, version } = candidate;
    checkNoDefect(candidate);
    if (version !== null && version !== next)
      throw new RegistryError(
        RegistryCode.invalidSchema,
        `The next version of subject '${subject}' is ${next}, not ${version}.`,
      );
    const live = state.versionsOf(subject);
    const messages = await this.#findIncompatibilities(state, candidate, live);
    if (messages.length === 0) return inherit(candidate, live.at(-1));
    // Tools match the start of this message.
    throw new RegistryError(
      RegistryCode.incompatible,
      `Schema being registered is incompatible with an earlier schema for subject "${subject}", details: [${messages.join("; ")}]`,
    );
  }

  /** Returns the schema to store. */
  async #checkImport(
    state: RegistryState,
    candidate: Candidate,
    id: number,
    version: number,
  ): Promise<Schema> {
    const [holder] = state.versionsWithId(id);
    if (holder !== undefined && !(await this.#isSame(state, candidate, holder)))
      throw notPermitted(`ID ${id} already belongs to a different schema.`);
    const [named] = state.versionsWithId(candidate.guid ?? "");
    if (named !== undefined && !(await this.#isSame(state, candidate, named)))
      throw notPermitted(`GUID ${candidate.guid} already belongs to a different schema.`);
    const previous = state.findVersion(candidate.subject, version, true);
    if (previous !== undefined && previous.id !== id)
      throw new RegistryError(
        RegistryCode.idMismatch,
        `Version ${version} of subject '${candidate.subject}' already has ID ${previous.id}, not ${id}.`,
      );
    return inherit(holder ?? candidate, undefined);
  }

  /** Stops at the newest version that is incompatible. */
  async #findIncompatibilities(
    state: RegistryState,
    candidate: Candidate,
    versions: readonly SchemaVersion[],
  ): Promise<string[]> {
    const level = state.configOf(candidate.subject).compatibilityLevel;
    if (level === "NONE") return [];
    for (const old of level.endsWith("TRANSITIVE") ? versions.toReversed() : versions.slice(-1)) {
      const comparison = `${level}/${old.id}`;
      if (candidate.compatible.has(comparison)) continue;
      if ((await this.#digestsOf(state, candidate, old)) === null)
        return [
          `SCHEMA_UNREADABLE: version ${old.version} cannot be parsed; delete it, or set the level to NONE (${level})`,
        ];
      const messages = await this.#compare(
        level,
        state.sourceOf(candidate),
        state.sourceOf(old),
        `version ${old.version}`,
      );
      if (messages.length > 0) return messages;
      candidate.compatible.add(comparison);
    }
    return [];
  }

  async #compare(level: Level, added: Source, old: Source, oldName: string): Promise<string[]> {
    if (added.schemaType !== old.schemaType)
      return [
        `SCHEMA_TYPE_CHANGED: ${oldName} is ${old.schemaType}, not ${added.schemaType} (${level})`,
      ];
    const explain = async (reader: Source, writer: Source, roles: string) =>
      (await this.run("compare", reader, writer)).map(
        ({ rule, path, detail }) => `${rule} at ${path}: ${detail} (${level}: ${roles})`,
      );
    return [
      ...(level.startsWith("FORWARD")
        ? []
        : await explain(added, old, `the new schema reads, ${oldName} writes`)),
      ...(level.startsWith("BACKWARD")
        ? []
        : await explain(old, added, `${oldName} reads, the new schema writes`)),
    ];
  }
}
