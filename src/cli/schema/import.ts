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

const keyOf = ({ subject, version }: VersionName): string => `${version}/${subject}`;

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
    const config = await ignoreNotFound(
      read<{ compatibilityLevel?: string; normalize?: boolean }>(path),
    );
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
 * Returns what the source may still change after a promotion (ADR 119): everything in the subjects of
 * mirrored topics, and nothing in those of promoted ones. Applications on both sides may use any other
 * subject, or a referenced version, so there it may only add.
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
    const { subject, version, id, deleted, references = [] } = each;
    const isReferenced = referenced.has(keyOf(each));
    if (!isDue(subject) && !isReferenced) continue;
    if (!isOwned(subject)) {
      const path = `${pathOf("subjects", subject, "versions", version)}?deleted=true`;
      const ours = await ignoreNotFound(call<VersionView>("GET", path));
      const isSame = ours?.id === id;
      if (isSame || (promoted.has(topicOf(subject)) && !isReferenced)) {
        if (!isSame || (deleted && !ours.deleted)) ignored.add(subject);
        continue;
      }
    }
    due.push(each);
    for (const reference of references) referenced.add(keyOf(reference));
  }
  for (const subject of ignored)
    printMessage(escapeControls(`not copying changes to "${subject}" after a promotion`));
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
  const [before, now] = [previous?.versions ?? [], versions].map((all) =>
    Map.groupBy(all, ({ subject }) => subject),
  );
  const isDue = (subject: string) =>
    !Bun.deepEquals(before?.get(subject), now?.get(subject)) ||
    previous?.failures.has(subject) === true;
  const changed = versions.filter(({ subject }) => isDue(subject));
  if (!isChanged && changed.length === 0) return { versions, failures };
  const call = await connectRegistry(target);
  const ownership = await findOwnership?.();
  const { due, isOwned } = ownership?.promoted.size
    ? await selectOwned(call, versions, isDue, ownership)
    : { due: changed, isOwned: () => true };
  await inImportMode(call, ownership ? reservationAbove(versions) : "", failures, async () => {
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

export async function importOnce(target: ClusterTarget, url: string): Promise<void> {
  throwFailures((await importRegistry(target, connectSource(url))).failures);
}

/** Makes new schemas here get IDs far above those of a source that has no schema yet. */
export async function reserveIds(target: ClusterTarget): Promise<void> {
  const call = await connectRegistry(target);
  await call("PUT", `/mode?force=true${reservationAbove([])}`, { mode: await modeOf(call) });
}

/** Leaves out the subjects that cannot be read. */
export async function listVersions(call: Call): Promise<VersionView[]> {
  const read = readerOf(call);
  return readVersions(read, await read<string[]>("/subjects?deleted=true"), new Failures());
}

/**
 * The way back: gives the registry behind `call` the versions that it lacks, with their IDs, and restores
 * the soft-deleted ones that the `returning` topics may use.
 */
export async function exportMissing(
  target: ClusterTarget,
  call: Call,
  { promoted, mirrored }: Ownership,
  returning: ReadonlySet<string>,
): Promise<void> {
  const own = await connectRegistry(target);
  const failures = new Failures();
  const readAll = async (read: Read) =>
    readVersions(read, await read<string[]>("/subjects?deleted=true"), failures);
  const known = new Map((await readAll(readerOf(call))).map((each) => [keyOf(each), each]));
  const ours = await readAll(readerOf(own));
  const mayUse = (topic: string) =>
    returning.has(topic) || (returning.size > 0 && !promoted.has(topic) && !mirrored.has(topic));
  const missing = ours.filter((each) => {
    const theirs = known.get(keyOf(each));
    if (theirs?.id !== each.id) return true;
    return theirs.deleted && !each.deleted && mayUse(topicOf(each.subject));
  });
  // The old registry continues after the imported IDs, so the applications that stay need a new range.
  // A command that was killed after its last version has yet to restore the modes.
  if (missing.length > 0 || (await modeOf(own)) === "IMPORT")
    await inImportMode(own, reservationAbove(missing), failures, () =>
      inImportMode(call, "", failures, () => writeVersions(call, missing, failures)),
    );
  throwFailures(failures, "resolve that in the old registry, and repeat the command");
}

const modeOf = async (call: Call) => (await call<{ mode: string }>("GET", "/mode")).mode;

/** Keeps clients from taking an ID that is still to be imported. A first Ctrl-C restores the mode. */
async function inImportMode(
  call: Call,
  query: string,
  { interruption }: Failures,
  write: () => Promise<void>,
): Promise<void> {
  const mode = await modeOf(call);
  const error = new CommandError(CommandExit.failed, "interrupted", "repeat the command");
  const interrupt = () => interruption.abort(error);
  using cleanup = new DisposableStack();
  process.once("SIGINT", interrupt).once("SIGTERM", interrupt);
  cleanup.defer(() => process.off("SIGINT", interrupt).off("SIGTERM", interrupt));
  await call("PUT", `/mode?force=true${query}`, { mode: "IMPORT" });
  try {
    await write();
  } finally {
    // IMPORT is what a killed import leaves behind.
    await call("PUT", "/mode", { mode: mode === "IMPORT" ? "READWRITE" : mode });
  }
  interruption.signal.throwIfAborted();
}

function reservationAbove(versions: readonly VersionView[]): string {
  const idMax = versions.reduce((max, { id }) => Math.max(max, id), 0);
  const reserved = (Math.round(idMax / reservedIdsStep) + 1) * reservedIdsStep;
  return `&reserveIds=${Math.min(reservedIdsMax, reserved)}`;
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
