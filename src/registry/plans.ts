// The writes that need no parsing. Each validates a request against the state and returns the records
// to append, or throws a `RegistryError`.

import { elementAt } from "../base/arrays.ts";
import {
  type Mode,
  RegistryCode,
  RegistryError,
  registryLimits,
  type SchemaVersion,
  type SubjectConfig,
} from "./contract.ts";
import { type Change, encodeChange } from "./records.ts";
import type { RegistryState } from "./state.ts";

export interface Plan<T> {
  /** Appended atomically. */
  readonly changes: readonly Change[];
  readonly result: T;
}

const subjectCharsMax = 1000;
/** A tombstone in a batch, without its key. */
const tombstoneOverheadBytes = 16;

export function checkSubjectName(state: RegistryState, subject: string | null): void {
  if (subject === null) return;
  // HTTP clients remove these segments from a path. A stored subject may still have such a name.
  const isDots = subject === "." || subject === "..";
  if (
    isDots &&
    (state.versionsOf(subject, true).length > 0 || clearSettings(state, subject).length > 0)
  )
    return;
  const isReserved =
    isDots || ["", "__GLOBAL", "__EMPTY"].includes(subject) || subject.startsWith(":.");
  if (!isReserved && subject.length <= subjectCharsMax && !/\p{Cc}/u.test(subject)) return;
  throw new RegistryError(
    RegistryCode.invalidSubject,
    `The subject name is invalid. Use 1 to ${subjectCharsMax} characters without control characters, other than "." and "..". Contexts are not supported.`,
  );
}

/** Such a subject would look like another one. One that exists, or is imported, keeps working. */
export function checkNewSubjectName(state: RegistryState, subject: string): void {
  if (subject === subject.trim() || state.versionsOf(subject, true).length > 0) return;
  throw new RegistryError(
    RegistryCode.invalidSubject,
    `The subject name "${subject}" has a space at one end. Use "${subject.trim()}".`,
  );
}

function describeScope(subject: string | null): string {
  return subject === null ? "The registry" : `Subject '${subject}'`;
}

export function checkWritable(state: RegistryState, subject: string | null): void {
  if (!state.modeOf(subject).startsWith("READONLY")) return;
  throw new RegistryError(
    RegistryCode.notPermitted,
    `${describeScope(subject)} is in read-only mode. Change that with PUT /mode.`,
  );
}

export function tombstoneOf({ subject, version }: SchemaVersion): Change {
  return { kind: "schema", subject, version, value: null };
}

/** A soft-deleted schema still decodes records, so it blocks the permanent deletion of its references. */
function checkUnreferenced(
  state: RegistryState,
  versions: readonly SchemaVersion[],
  isPermanent: boolean,
): void {
  const deleted = new Set(versions);
  for (const each of versions) {
    const referrer = state.referrersOf(each, isPermanent).find((other) => !deleted.has(other));
    if (referrer === undefined) continue;
    // ACLs may hide the referrer's subject, so the message has only its ID.
    throw new RegistryError(
      RegistryCode.referenceExists,
      `Version ${each.version} of subject '${each.subject}' is referenced by schema ${referrer.id}. Delete its versions first; GET /schemas/ids/${referrer.id}/versions lists them.`,
    );
  }
}

/** A subject loses its settings with its last version. */
function clearSettings({ configs, modes }: RegistryState, subject: string): Change[] {
  return [
    ...(configs.has(subject) ? [{ kind: "config", subject, value: null } as const] : []),
    ...(modes.has(subject) ? [{ kind: "mode", subject, value: null } as const] : []),
  ];
}

/** Removes every record of a subject from the log. `versions` are all that it has. */
function purge(
  state: RegistryState,
  subject: string,
  versions: readonly SchemaVersion[],
): Change[] {
  return [
    ...versions.map(tombstoneOf),
    { kind: "delete-subject", subject, version: null },
    ...clearSettings(state, subject),
  ];
}

const usePermanent = "was soft deleted. Set permanent=true to delete it permanently.";
const useSoftFirst = "must be soft deleted before it is deleted permanently.";

export function planDeleteVersion(
  state: RegistryState,
  subject: string,
  requested: number,
  isPermanent: boolean,
): Plan<number> {
  checkWritable(state, subject);
  const target = state.requireVersion(subject, requested, true);
  const { version, deleted } = target;
  const name = `Version ${version} of subject '${subject}'`;
  if (deleted && !isPermanent)
    throw new RegistryError(RegistryCode.versionSoftDeleted, `${name} ${usePermanent}`);
  if (!deleted && isPermanent)
    throw new RegistryError(RegistryCode.versionNotSoftDeleted, `${name} ${useSoftFirst}`);
  checkUnreferenced(state, [target], isPermanent);
  if (isPermanent) {
    // The other versions may be soft-deleted only by the subject's DELETE_SUBJECT record.
    const isLast = state.versionsOf(subject, true).length === 1;
    return {
      changes: isLast ? purge(state, subject, [target]) : [tombstoneOf(target)],
      result: version,
    };
  }
  const settings = state.versionsOf(subject).length === 1 ? clearSettings(state, subject) : [];
  return {
    changes: [
      { kind: "schema", subject, version, value: { ...target, deleted: true } },
      ...settings,
    ],
    result: version,
  };
}

/** How many tombstones of this version or older ones fit in a batch. Each repeats the subject. */
function tombstonesPerBatch(newest: SchemaVersion): number {
  const bytes = Buffer.byteLength(encodeChange(tombstoneOf(newest)).key) + tombstoneOverheadBytes;
  return Math.ceil(registryLimits.schemaBytesMax / bytes);
}

/** A partial plan deletes only the newest versions, because they may reference the older ones. */
export function planDeleteSubject(
  state: RegistryState,
  subject: string,
  isPermanent: boolean,
): Plan<number[]> & { readonly isPartial: boolean } {
  checkWritable(state, subject);
  const all = state.requireSubject(subject, true);
  const live = state.versionsOf(subject);
  const latest = live.at(-1);
  if (latest === undefined && !isPermanent)
    throw new RegistryError(
      RegistryCode.subjectSoftDeleted,
      `Subject '${subject}' ${usePermanent}`,
    );
  if (latest !== undefined && isPermanent)
    throw new RegistryError(
      RegistryCode.subjectNotSoftDeleted,
      `Subject '${subject}' ${useSoftFirst}`,
    );
  const targets = isPermanent ? all : live;
  checkUnreferenced(state, targets, isPermanent);
  const part = all.slice(-tombstonesPerBatch(elementAt(all, all.length - 1)));
  if (isPermanent && part.length < all.length) {
    const result = part.map((each) => each.version);
    return { changes: part.map(tombstoneOf), result, isPartial: true };
  }
  // This record replaces any earlier one in compaction, so it covers the deleted versions too.
  const version = all.reduce((max, each) => Math.max(max, each.version), 0);
  const changes: Change[] = isPermanent
    ? purge(state, subject, all)
    : [{ kind: "delete-subject", subject, version }, ...clearSettings(state, subject)];
  return { changes, result: targets.map((each) => each.version), isPartial: false };
}

/** Merges `update` into the configuration, or removes it if null. The result is the previous one. */
export function planConfig(
  state: RegistryState,
  subject: string | null,
  update: SubjectConfig | null,
) {
  checkSubjectName(state, subject);
  checkWritable(state, subject);
  if (update === null && subject !== null && !state.configs.has(subject))
    throw new RegistryError(
      RegistryCode.subjectNotFound,
      `Subject '${subject}' has no configuration.`,
    );
  const change: Change = {
    kind: "config",
    subject,
    value: update && { ...state.configs.get(subject), ...update },
  };
  return { changes: [change], result: state.configOf(subject) };
}

/** Sets the mode, or removes it if null. The result is the previous one. */
export function planMode(
  state: RegistryState,
  subject: string | null,
  mode: Mode | null,
  force: boolean,
): Plan<Mode> {
  checkSubjectName(state, subject);
  const previous = state.modeOf(subject);
  if (mode === null && subject !== null && !state.modes.has(subject))
    throw new RegistryError(RegistryCode.subjectNotFound, `Subject '${subject}' has no mode.`);
  if (mode === "IMPORT" && previous !== "IMPORT" && !force) {
    const subjects = subject === null ? state.subjects() : [subject];
    if (subjects.some((each) => state.isLive(each)))
      throw new RegistryError(
        RegistryCode.notPermitted,
        `${describeScope(subject)} already has schemas. Set force=true to import anyway.`,
      );
  }
  return { changes: [{ kind: "mode", subject, value: mode }], result: previous };
}
