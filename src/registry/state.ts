// The registry's contents: the result of applying the records of `_schemas` in order.

import { type SchemaId } from "../contracts/log/schema_frame.ts";
import {
  deriveGuid,
  guidOf,
  hasSameAttributes,
  latestVersion,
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
import type { Change, IdMark, Lineage } from "./records.ts";

/** More IDs than a lost tail of the log can have assigned. */
const idsSkippedPerRestore = 1_000_000;

/** What following a reference adds to the size of a closure, besides its name. */
const referenceBytes = 256;
/** Up to this many versions with one ID are searched in the order of their registration. */
const scannedVersionsMax = 32;
const none: ReadonlySet<SchemaVersion> = new Set();

class Index<K> extends Map<K, Set<SchemaVersion>> {
  at(key: K): ReadonlySet<SchemaVersion> {
    return this.get(key) ?? none;
  }

  update(key: K, version: SchemaVersion, isPresent: boolean): void {
    const versions = this.get(key) ?? new Set();
    if (isPresent) this.set(key, versions.add(version));
    else if (versions.delete(version) && versions.size === 0) this.delete(key);
  }
}

export class RegistryState {
  /** The offset after the last applied record. */
  end = 0;
  /** By subject. Null is the global setting. */
  readonly configs = new Map<string | null, SubjectConfig>();
  readonly modes = new Map<string | null, Mode>();
  /** By `version/subject`. */
  readonly #versions = new Map<string, SchemaVersion>();
  readonly #byReference = new Index<string>();
  readonly #bySubject = new Index<string>();
  readonly #byId = new Index<number>();
  /** Of the versions that share an ID with many others, those that `findWithId` has returned. */
  readonly #foundById = new Index<number>();
  readonly #byGuid = new Index<string>();
  readonly #byText = new Index<string>();
  /** By subject: how many of its live versions have each ID or GUID. */
  readonly #liveIds = new Map<string, Map<SchemaId, number>>();
  #idMax = 0;
  #idMark: IdMark | null = null;

  apply(change: Change): void {
    switch (change.kind) {
      case "schema":
        return this.#replace(keyOf(change), change.value);
      case "config":
        return setOrDelete(this.configs, change.subject, change.value);
      case "mode":
        return setOrDelete(this.modes, change.subject, change.value);
      case "delete-subject":
        for (const each of this.versionsOf(change.subject))
          if (change.version !== null && each.version <= change.version)
            this.#replace(keyOf(each), { ...each, deleted: true });
        return;
      case "id-mark":
        this.#idMark = change.value;
        this.#idMax = Math.max(this.#idMax, change.value.idMax);
        return;
      case "noop":
        return;
    }
  }

  /** Returns the change with the string that other versions already hold, if its text equals theirs. */
  internText(change: Change): Change {
    if (change.kind !== "schema" || change.value === null) return change;
    const [twin = change.value] = this.#byText.at(change.value.schema);
    return { ...change, value: { ...change.value, schema: twin.schema } };
  }

  #replace(key: string, version: SchemaVersion | null): void {
    const previous = this.#versions.get(key);
    if (previous !== undefined) this.#updateIndexes(previous, false);
    setOrDelete(this.#versions, key, version);
    if (version !== null) this.#updateIndexes(version, true);
  }

  #updateIndexes(version: SchemaVersion, isPresent: boolean): void {
    this.#bySubject.update(version.subject, version, isPresent);
    this.#byId.update(version.id, version, isPresent);
    if (!isPresent) this.#foundById.update(version.id, version, false);
    // Records may carry the derived GUID from before a repeated import added the source's.
    this.#byGuid.update(deriveGuid(version), version, isPresent);
    if (version.guid !== undefined) this.#byGuid.update(version.guid, version, isPresent);
    this.#byText.update(version.schema, version, isPresent);
    for (const reference of version.references)
      this.#byReference.update(keyOf(reference), version, isPresent);
    this.#idMax = Math.max(this.#idMax, version.id);
    if (version.deleted) return;
    const counts = this.#liveIds.get(version.subject) ?? new Map<SchemaId, number>();
    for (const id of new Set([version.id, deriveGuid(version), guidOf(version)]))
      setOrDelete(counts, id, (counts.get(id) ?? 0) + (isPresent ? 1 : -1) || null);
    setOrDelete(this.#liveIds, version.subject, counts.size > 0 ? counts : null);
  }

  /** Both include soft-deleted ones. */
  get counts() {
    return { subjects: this.#bySubject.size, schemas: this.#byId.size };
  }

  /** The highest ID that may ever have been given to a client. */
  idMax({ clusterId, restoreCount }: Lineage): number {
    const mark = this.#idMark ?? { clusterId, restoreCount: 0 };
    const restores = Math.max(
      restoreCount - mark.restoreCount,
      clusterId === mark.clusterId ? 0 : 1,
    );
    return this.#idMax + restores * idsSkippedPerRestore;
  }

  /** Sorted, including soft-deleted subjects. */
  subjects(prefix = ""): string[] {
    // Java's client selects all contexts with ":*:" and the default one with ":.:".
    const start = prefix.replace(/^:[*.]:/, "");
    return [...this.#bySubject.keys()].filter((subject) => subject.startsWith(start)).sort();
  }

  /** Whether the subject has a version that is not deleted. */
  isLive(subject: string): boolean {
    return this.#bySubject
      .at(subject)
      .values()
      .some(({ deleted }) => !deleted);
  }

  /** Oldest first. */
  versionsOf(subject: string, includeDeleted = false): SchemaVersion[] {
    return [...this.#bySubject.at(subject)]
      .filter(({ deleted }) => includeDeleted || !deleted)
      .sort((a, b) => a.version - b.version);
  }

  /** Throws `subjectNotFound` instead of returning no versions. */
  requireSubject(subject: string, includeDeleted = false): SchemaVersion[] {
    const versions = this.versionsOf(subject, includeDeleted);
    if (versions.length > 0) return versions;
    throw new RegistryError(RegistryCode.subjectNotFound, `Subject '${subject}' not found.`);
  }

  findVersion(subject: string, version: number, includeDeleted = false): SchemaVersion | undefined {
    if (version === latestVersion)
      return this.versionsOf(subject).at(-1) ?? this.versionsOf(subject, includeDeleted).at(-1);
    const found = this.#versions.get(keyOf({ subject, version }));
    return found?.deleted && !includeDeleted ? undefined : found;
  }

  requireVersion(subject: string, version: number, includeDeleted = false): SchemaVersion {
    const found = this.findVersion(subject, version, includeDeleted);
    if (found !== undefined) return found;
    this.requireSubject(subject, includeDeleted);
    throw new RegistryError(
      RegistryCode.versionNotFound,
      `Version ${version} of subject '${subject}' not found.`,
    );
  }

  /** The newest version whose `metadata.properties` has all of these entries. */
  requireLatestWith(
    subject: string,
    entries: readonly (readonly [key: string, value: string | undefined])[],
    includeDeleted: boolean,
  ): SchemaVersion {
    // As in Confluent, the last value of a key counts.
    const distinct = [...new Map(entries)];
    const found = this.requireSubject(subject, includeDeleted).findLast(({ metadata }) => {
      const properties = fieldOf(metadata, "properties");
      return distinct.every(([key, value]) => {
        const stored = fieldOf(properties, key);
        // Java reads a JSON number or boolean as its text.
        const text = typeof stored === "string" ? stored : JSON.stringify(stored);
        return stored !== undefined && value === text;
      });
    });
    if (found !== undefined) return found;
    throw new RegistryError(
      RegistryCode.schemaNotFound,
      `No version of subject '${subject}' has the requested metadata properties.`,
    );
  }

  /** Includes soft-deleted versions, because records may still carry their ID. */
  versionsWithId(id: SchemaId): ReadonlySet<SchemaVersion> {
    return typeof id === "number" ? this.#byId.at(id) : this.#byGuid.at(id);
  }

  /**
   * Returns any version with the ID that `isMatch` accepts. Earlier results are tried first, because
   * a common schema can have thousands of subjects, of which a client may read only one.
   */
  findWithId(
    id: SchemaId,
    isMatch: (version: SchemaVersion) => boolean,
  ): SchemaVersion | undefined {
    const versions = this.versionsWithId(id);
    const [first] = versions;
    if (first === undefined || versions.size <= scannedVersionsMax)
      return versions.values().find(isMatch);
    const earlier = this.#foundById.at(first.id).values();
    const found =
      earlier.find((each) => versions.has(each) && isMatch(each)) ??
      versions.values().find(isMatch);
    if (found !== undefined) this.#foundById.update(found.id, found, true);
    return found;
  }

  isRegistered(subject: string, id: SchemaId): boolean {
    return this.#liveIds.get(subject)?.has(id) === true;
  }

  /** A version of any subject that has exactly this schema. */
  findIdentical(schema: Schema): SchemaVersion | undefined {
    return this.#byText
      .at(schema.schema)
      .values()
      .find((each) => hasSameAttributes(each, schema));
  }

  referrersOf(version: SchemaVersion, includeDeleted = false): SchemaVersion[] {
    return [...this.#byReference.at(keyOf(version))].filter(
      ({ deleted }) => includeDeleted || !deleted,
    );
  }

  /** The effective configuration. */
  configOf(
    subject: string | null,
  ): SubjectConfig & Required<Pick<SubjectConfig, "compatibilityLevel">> {
    return {
      compatibilityLevel: "BACKWARD",
      ...this.configs.get(null),
      ...this.configs.get(subject),
    };
  }

  /** The effective mode. */
  modeOf(subject: string | null): Mode {
    const global = this.modes.get(null) ?? "READWRITE";
    return global === "READONLY_OVERRIDE" ? global : (this.modes.get(subject) ?? global);
  }

  /** Throws `invalidSchema` if the target does not exist. */
  resolve({ name, subject, version }: Reference, includeDeleted: boolean): SchemaVersion {
    const target = this.findVersion(subject, version, includeDeleted);
    if (target !== undefined) return target;
    throw new RegistryError(
      RegistryCode.invalidSchema,
      `Invalid schema: the reference "${name}" needs version ${version} of subject '${subject}'. Register that first.`,
    );
  }

  /**
   * Collects the transitive references. If a name occurs twice, the schema's own reference wins.
   * Sets `walk.size` to the bytes visited, even if it throws. That also bounds the work it took.
   */
  sourceOf(schema: Schema, walk = { size: 0 }): Source {
    const { closureBytesMax, closureCountMax } = registryLimits;
    const direct = new Map(schema.references.map((reference) => [reference.name, reference]));
    const dependencies: { name: string; text: string }[] = [];
    const visited = new Set<string>();
    walk.size = schema.schema.length;
    const grow = (bytes: number): void => {
      walk.size += bytes;
      if (visited.size <= closureCountMax && walk.size <= closureBytesMax) return;
      throw new RegistryError(
        RegistryCode.schemaTooLarge,
        `The schema references more than ${closureCountMax} schemas or ${closureBytesMax} bytes.`,
      );
    };
    const visit = (reference: Reference): void => {
      const { name } = reference;
      grow(referenceBytes + name.length);
      if (visited.has(name)) return;
      const target = this.resolve(direct.get(name) ?? reference, true);
      visited.add(name);
      grow(target.schema.length);
      target.references.forEach(visit);
      dependencies.push({ name, text: target.schema });
    };
    schema.references.forEach(visit);
    return { schemaType: schema.schemaType, text: schema.schema, dependencies };
  }
}

function keyOf({ subject, version }: Pick<Reference, "subject" | "version">): string {
  return `${version}/${subject}`;
}

function fieldOf(json: unknown, key: string): unknown {
  const isPresent = typeof json === "object" && json !== null && Object.hasOwn(json, key);
  return isPresent ? Reflect.get(json, key) : undefined;
}

function setOrDelete<K, V>(map: Map<K, V>, key: K, value: V | null): void {
  if (value === null) map.delete(key);
  else map.set(key, value);
}
