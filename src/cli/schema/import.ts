// `pyralog schema import URL` copies another registry through the REST API: all versions with their
// IDs, including soft-deleted ones, and the compatibility levels. It can be repeated to catch up.
// Any user of the source can make a subject fail, so the other subjects are still copied.

import { unescape } from "node:querystring";
import type { Ownership } from "../../mirror/mirror.ts";
import type { VersionView } from "../../api/http/app.ts";
import { plural } from "../../text/plural.ts";
import type { ClusterTarget } from "../cluster.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { count } from "../format.ts";
import { progress } from "../progress.ts";
import { escapeControls, printMessage } from "../terminal.ts";
import { type Call, connectRegistry, ignoreNotFound, pathOf } from "./connection.ts";
import { type Credentials, httpCredentials } from "../credentials.ts";

const requestTimeoutMs = 30_000;

/** A mirror leaves at least half of this many IDs to the source, which skips a million at a restore. */
const reservedIdsStep = 10_000_000;
const reservedIdsMax = 999_999_999;

type Read = <T>(path: string) => Promise<T>;

interface Config {
  readonly compatibilityLevel?: string;
  readonly normalize?: boolean;
}

/** Sends only the credentials in the URL or else `login`, never those of the selected cluster. */
export function connectSource(text: string, login?: Credentials): Call {
  const url = URL.parse(text);
  if (url === null || !url.protocol.startsWith("http"))
    throw usageError("the registry's URL is invalid", "use http://HOST:8081");
  const base = url.origin + url.pathname.replace(/\/$/, "");
  const credentials = Buffer.from(unescape(`${url.username}:${url.password}`)).toString("base64");
  const headers = url.username === "" ? {} : { authorization: `Basic ${credentials}` };
  return async <T>(method: string, path: string, body?: object) => {
    const fail = (code: CommandError["code"], reason: string): never => {
      throw new CommandError(
        code,
        `cannot ${method === "GET" ? "read" : "write"} ${base}${path}: ${reason}`,
        "check the URL and its credentials",
      );
    };
    const options = login === undefined ? { headers } : await httpCredentials(login, base);
    const response = await fetch(base + path, {
      ...options,
      method,
      headers: { ...options.headers, ...(body && { "content-type": "application/json" }) },
      body: body === undefined ? null : JSON.stringify(body),
      signal: AbortSignal.timeout(requestTimeoutMs),
    }).catch((error: Error) => fail(CommandExit.unreachable, error.message));
    if (!response.ok)
      fail(
        response.status === 404 ? CommandExit.notFound : CommandExit.rejected,
        `HTTP ${response.status}`,
      );
    const json = response.json() as Promise<T>; // proof: the caller names the response type
    return json.catch(() => fail(CommandExit.failed, "the response is not JSON"));
  };
}

async function forEachWithProgress<T>(
  elements: readonly T[],
  label: string,
  run: (element: T) => Promise<unknown>,
): Promise<void> {
  const bar = progress(elements.length);
  try {
    for (const [i, element] of elements.entries()) {
      bar.update(i, `${label} ${count(i + 1)} of ${count(elements.length)}`);
      await run(element);
    }
  } finally {
    bar.stop();
  }
}

/** The first error of each subject that is not copied in full. */
class Failures extends Map<string, string> {
  /** Fires at Ctrl-C while a registry is in IMPORT mode. No further step starts then. */
  readonly interruption = new AbortController();

  /** Returns whether `step` succeeded. Throws if a registry is unreachable, which no subject causes. */
  async attempt(subject: string, step: () => Promise<unknown>): Promise<boolean> {
    this.interruption.signal.throwIfAborted();
    try {
      await step();
      return true;
    } catch (error) {
      const isUnreachable = error instanceof CommandError && error.code === CommandExit.unreachable;
      if (isUnreachable || !(error instanceof Error)) throw error;
      if (!this.has(subject)) this.set(subject, `cannot import "${subject}": ${error.message}`);
      return false;
    }
  }
}

type VersionName = Pick<VersionView, "subject" | "version">;

export const keyOf = ({ subject, version }: VersionName): string => `${version}/${subject}`;

/**
 * Returns each version after those that it references. It reads all of them every time, because a
 * version's number can get another schema after a permanent deletion.
 */
async function readVersions(
  read: Read,
  subjects: readonly string[],
  failures: Failures,
): Promise<VersionView[]> {
  const pending = new Map<string, VersionView>();
  await forEachWithProgress(subjects, "reading subject", (subject) =>
    failures.attempt(subject, async () => {
      const path = pathOf("subjects", subject, "versions");
      const all = await read<number[]>(`${path}?deleted=true`);
      const live = (await ignoreNotFound(read<number[]>(path))) ?? [];
      for (const version of all)
        pending.set(keyOf({ subject, version }), {
          ...(await read<VersionView>(`${path}/${version}?deleted=true`)),
          deleted: !live.includes(version),
        });
    }),
  );
  const sorted: VersionView[] = [];
  const visit = (name: VersionName): void => {
    const found = pending.get(keyOf(name));
    if (found === undefined) return;
    pending.delete(keyOf(name));
    found.references?.forEach(visit);
    sorted.push(found);
  };
  pending.forEach(visit);
  return sorted;
}

async function writeVersions(
  call: Call,
  versions: readonly VersionView[],
  failures: Failures,
): Promise<void> {
  const written = new Set<string>();
  // The destination may have another schema under that name.
  const hasFailed = (name: VersionName) => failures.has(name.subject) && !written.has(keyOf(name));
  await forEachWithProgress(versions, "importing version", (each) =>
    failures.attempt(each.subject, async () => {
      const missing = each.references?.find(hasFailed);
      if (missing !== undefined)
        throw new Error(`version ${each.version} references "${missing.subject}", which failed`);
      await call("POST", pathOf("subjects", each.subject, "versions"), each);
      written.add(keyOf(each));
    }),
  );
  for (const each of versions.toReversed())
    if (each.deleted && written.has(keyOf(each)))
      await failures.attempt(each.subject, () =>
        call("DELETE", pathOf("subjects", each.subject, "versions", each.version)),
      );
}

async function copyLevels(
  read: Read,
  call: Call,
  subjects: readonly string[],
  failures: Failures,
  copiesGlobal: boolean,
): Promise<void> {
  const unchecked: (string | undefined)[] = [];
  const copy = async (subject?: string): Promise<void> => {
    const path = pathOf("config", subject);
    const config = await ignoreNotFound(read<Config>(path));
    const { compatibilityLevel: compatibility, normalize } = config ?? {};
    if ((compatibility ?? normalize) !== undefined)
      await call("PUT", path, { compatibility, normalize });
    if (compatibility === "NONE") unchecked.push(subject);
  };
  if (copiesGlobal) await copy();
  await forEachWithProgress(subjects, "copying level", (subject) =>
    failures.attempt(subject, () => copy(subject)),
  );
  // Apicurio reports NONE for a subject without its own rule, which here overrides the global level.
  for (const subject of unchecked)
    printMessage(
      subject === undefined
        ? "warning: the global compatibility level is now NONE, as in the source"
        : `warning: "${subject}" has level NONE; "pyralog schema level SUBJECT --unset" applies the global level`,
    );
}

export const topicOf = (subject: string): string => subject.replace(/-(key|value)$/, "");

/**
 * Returns what the source may change in a registry that has applications of its own (ADR 119): everything in
 * the subjects of mirrored topics, and nothing in those of promoted ones. Applications on both sides may use
 * any other subject, or a referenced version, so there it may only add.
 */
async function selectOwned(
  call: Call,
  versions: readonly VersionView[],
  isDue: (subject: string) => boolean,
  { promoted, mirrored }: Ownership,
) {
  const existing = new Set(await call<string[]>("GET", "/subjects?deleted=true"));
  const isOwned = (subject: string) =>
    mirrored.has(topicOf(subject)) || !(promoted.has(topicOf(subject)) || existing.has(subject));
  const due: VersionView[] = [];
  const referenced = new Set<string>();
  const ignored = new Set<string>();
  for (const each of versions.toReversed()) {
    const { subject, version, id, guid, deleted, references = [] } = each;
    const isReferenced = referenced.has(keyOf(each));
    if (!isDue(subject) && !isReferenced) continue;
    if (!isOwned(subject)) {
      const path = `${pathOf("subjects", subject, "versions", version)}?deleted=true`;
      const ours = await ignoreNotFound(call<VersionView>("GET", path));
      const isSame = ours?.id === id && (guid ?? ours.guid) === ours.guid;
      if (isSame || (promoted.has(topicOf(subject)) && !isReferenced)) {
        if (!isSame || (deleted && !ours.deleted)) ignored.add(subject);
        continue;
      }
    }
    due.push(each);
    for (const reference of references) referenced.add(keyOf(reference));
  }
  for (const subject of ignored)
    printMessage(
      escapeControls(`not copying changes to "${subject}", which the destination may use`),
    );
  return { due: due.reverse(), isOwned };
}

export interface ImportResult {
  /** Those of the source. */
  readonly versions: readonly VersionView[];
  /** A message for each subject that is not copied in full. */
  readonly failures: ReadonlyMap<string, string>;
}

/**
 * Imports only the subjects that have changed since `previous`, or that failed then. A mirror passes
 * `findOwnership`. New schemas here then get IDs far above the source's, so both can accept schemas.
 */
export async function importRegistry(
  target: ClusterTarget,
  source: Call,
  previous?: ImportResult,
  findOwnership?: () => Promise<Ownership>,
): Promise<ImportResult> {
  const read = readerOf(source);
  const failures = new Failures();
  const listed = await read<string[]>("/subjects?deleted=true");
  const versions = await readVersions(read, listed, failures);
  const isChanged = !Bun.deepEquals(versions, previous?.versions);
  // The applications that have moved cannot register during an import.
  const isDue = dueSince(previous, versions);
  const changed = versions.filter(({ subject }) => isDue(subject));
  if (!isChanged && changed.length === 0) return { versions, failures };
  const call = await connectRegistry(target);
  const ownership = await findOwnership?.();
  const { due, isOwned } = ownership?.promoted.size
    ? await selectOwned(call, versions, isDue, ownership)
    : { due: changed, isOwned: () => true };
  const reserved = ownership
    ? reservationOf(versions, await idMaxOf(call), await idMaxOf(source))
    : 0;
  await inImportMode(call, reserved, failures, async () => {
    await writeVersions(call, due, failures);
    const subjects = listed.filter(isDue).filter(isOwned);
    await copyLevels(read, call, subjects, failures, !ownership?.promoted.size);
  });
  const copiedCount = versions.filter(({ subject }) => !failures.has(subject)).length;
  if (isChanged || failures.size !== previous?.failures.size)
    printMessage(
      `imported ${count(copiedCount)} versions of ${count(listed.length - failures.size)} subjects`,
    );
  return { versions, failures };
}

/** Returns a test for the subjects that have changed since `previous`, or that failed then. */
function dueSince(previous: ImportResult | undefined, versions: readonly VersionView[]) {
  const before = Map.groupBy(previous?.versions ?? [], ({ subject }) => subject);
  const now = Map.groupBy(versions, ({ subject }) => subject);
  return (subject: string): boolean =>
    !Bun.deepEquals(before.get(subject), now.get(subject)) ||
    previous?.failures.has(subject) === true;
}

/**
 * Imports some of the versions of a Pyralog registry, and leaves the other subjects, the global level and the
 * global mode alone. Clients can register meanwhile, so call `reserveIds` first.
 */
export async function importVersions(
  target: ClusterTarget,
  source: Call,
  versions: readonly VersionView[],
  previous: ImportResult | undefined,
  findOwnership: () => Promise<Ownership>,
): Promise<ImportResult> {
  const failures = new Failures();
  const isDue = dueSince(previous, versions);
  const subjects = [...new Set(versions.map(({ subject }) => subject))].filter(isDue);
  if (subjects.length === 0) return { versions, failures };
  const call = withSubjectModes(await connectRegistry(target), failures);
  const ownership = await findOwnership();
  const { due, isOwned } = await selectOwned(call, versions, isDue, ownership);
  await writeVersions(call, due, failures);
  for (const subject of subjects.filter((each) => !ownership.promoted.has(topicOf(each))))
    await failures.attempt(subject, async () => {
      // A killed import leaves this mode behind.
      const path = pathOf("mode", subject);
      if ((await ignoreNotFound(modeOf(call, path))) === "IMPORT") await call("DELETE", path);
      if (isOwned(subject) && !failures.has(subject))
        await copyEffectiveLevel(source, call, subject);
    });
  return { versions, failures };
}

/** Returns a `Call` that repeats a subject's rejected write with only that subject in IMPORT mode. */
function withSubjectModes(call: Call, failures: Failures): Call {
  return async <T>(method: string, path: string, body?: object) => {
    const send = () => call<T>(method, path, body);
    try {
      return await send();
    } catch (error) {
      const isRejected = error instanceof CommandError && error.code === CommandExit.rejected;
      if (method === "GET" || !isRejected) throw error;
      const [, , subject] = path.split("/");
      return inImportMode(call, 0, failures, send, `/mode/${subject}`);
    }
  };
}

/** Gives the subject a level of its own if another one would apply to it here than in the source. */
async function copyEffectiveLevel(source: Call, call: Call, subject: string): Promise<void> {
  const path = pathOf("config", subject);
  const read = async (registry: Call) => {
    const config = await registry<Config>("GET", `${path}?defaultToGlobal=true`);
    return { compatibility: config.compatibilityLevel, normalize: config.normalize ?? false };
  };
  const wanted = await read(source);
  if (!Bun.deepEquals(wanted, await read(call))) await call("PUT", path, wanted);
}

export async function importOnce(target: ClusterTarget, url: string): Promise<void> {
  throwFailures((await importRegistry(target, connectSource(url))).failures);
}

/** Makes new schemas here get IDs far from those of the source, which has these `versions`. */
export async function reserveIds(
  target: ClusterTarget,
  source: Call,
  versions: readonly VersionView[],
): Promise<void> {
  const call = await connectRegistry(target);
  const ours = await idMaxOf(call);
  const reserved = reservationOf(versions, ours, await idMaxOf(source));
  if (reserved > (ours ?? 0))
    await call("PUT", `/mode?force=true&reserveIds=${reserved}`, { mode: await modeOf(call) });
}

/** Returns the versions of all subjects, and a failure for each subject that cannot be read. */
export async function readRegistry(call: Call): Promise<ImportResult> {
  const read = readerOf(call);
  const failures = new Failures();
  const subjects = await read<string[]>("/subjects?deleted=true");
  return { versions: await readVersions(read, subjects, failures), failures };
}

/**
 * The way back: gives the registry behind `call` the versions that it lacks, with their IDs, and restores
 * the soft-deleted ones that the `returning` topics may use. `select` narrows the versions of this registry.
 */
export async function exportMissing(
  target: ClusterTarget,
  call: Call,
  { promoted, mirrored }: Ownership,
  returning: ReadonlySet<string>,
  select: (versions: readonly VersionView[]) => Promise<readonly VersionView[]>,
): Promise<void> {
  const own = await connectRegistry(target);
  const failures = new Failures();
  const readAll = async (read: Read) =>
    readVersions(read, await read<string[]>("/subjects?deleted=true"), failures);
  const known = new Map((await readAll(readerOf(call))).map((each) => [keyOf(each), each]));
  const ours = await select(await readAll(readerOf(own)));
  const mayUse = (topic: string) =>
    returning.has(topic) || (returning.size > 0 && !promoted.has(topic) && !mirrored.has(topic));
  const missing = ours.filter((each) => {
    const theirs = known.get(keyOf(each));
    if (theirs?.id !== each.id) return true;
    return theirs.deleted && !each.deleted && mayUse(topicOf(each.subject));
  });
  // The old registry continues after the imported IDs, so the applications that stay need a new range.
  // A command that was killed after its last version has yet to restore the modes.
  if (missing.length > 0 || (await modeOf(own)) === "IMPORT") {
    const reserved = reservationOf(missing, await idMaxOf(own), await idMaxOf(call));
    await inImportMode(own, reserved, failures, () =>
      inImportMode(call, 0, failures, () => writeVersions(call, missing, failures)),
    );
  }
  throwFailures(failures, "resolve that in the old registry, and repeat the command");
}

const globalModePath = "/mode";

async function modeOf(call: Call, path = globalModePath): Promise<string> {
  return (await call<{ mode: string }>("GET", path)).mode;
}

/**
 * Keeps clients from taking an ID that is still to be imported. A first Ctrl-C restores the mode. `path` is
 * that of the global mode or of a subject's, and `reserved` is 0 or the ID above which new schemas continue.
 */
async function inImportMode<T>(
  call: Call,
  reserved: number,
  { interruption }: Failures,
  write: () => Promise<T>,
  path = globalModePath,
): Promise<T> {
  const mode = await ignoreNotFound(modeOf(call, path));
  const error = new CommandError(CommandExit.failed, "interrupted", "repeat the command");
  const interrupt = () => interruption.abort(error);
  using cleanup = new DisposableStack();
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  cleanup.defer(() => process.off("SIGINT", interrupt).off("SIGTERM", interrupt));
  const reservation = reserved > 0 ? `&reserveIds=${reserved}` : "";
  await call("PUT", `${path}?force=true${reservation}`, { mode: "IMPORT" });
  const result = await write().finally(() => {
    // IMPORT is what a killed import leaves behind.
    if (mode !== null && mode !== "IMPORT") return call("PUT", path, { mode });
    if (path === globalModePath) return call("PUT", path, { mode: "READWRITE" });
    return ignoreNotFound(call("DELETE", path));
  });
  interruption.signal.throwIfAborted();
  return result;
}

/** The highest ID that a registry has used or reserved. Undefined if it does not report that. */
export async function idMaxOf(call: Call): Promise<number | undefined> {
  try {
    return (await call<{ idMax?: number }>("GET", "/mode?idMax=true")).idMax;
  } catch (error) {
    // Not every registry has modes.
    if (error instanceof CommandError && error.code !== CommandExit.unreachable) return undefined;
    throw error;
  }
}

/**
 * Returns the ID above which our new schemas continue: far above the other registry's `versions`, and far from
 * its next ID. That may stay above ours, because two mirrors in opposite directions would outbid each other.
 */
function reservationOf(versions: readonly VersionView[], ourIdMax = 0, theirIdMax = 0): number {
  const farAbove = (id: number) => (Math.round(id / reservedIdsStep) + 1) * reservedIdsStep;
  const reserved = farAbove(versions.reduce((max, { id }) => Math.max(max, id), 0));
  const isNear = Math.abs(Math.max(reserved, ourIdMax) - theirIdMax) < reservedIdsStep / 2;
  return Math.min(reservedIdsMax, isNear ? farAbove(theirIdMax) : reserved);
}

function readerOf(call: Call): Read {
  return (path) => call("GET", path);
}

export function throwFailures(
  failures: ReadonlyMap<string, string>,
  advice = "resolve that and repeat the import; until then, new schemas here can take the missing IDs",
): void {
  if (failures.size === 0) return;
  for (const message of failures.values()) printMessage(escapeControls(message));
  throw new CommandError(
    CommandExit.rejected,
    `cannot import ${plural(failures.size, "subject")}`,
    advice,
  );
}
