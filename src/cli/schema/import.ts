// `pyralog schema import URL` copies another registry through the REST API: all versions with their
// IDs, including soft-deleted ones, and the compatibility levels. It can be repeated to catch up.

import { unescape } from "node:querystring";
import type { VersionView } from "../../server/listeners/http/api.ts";
import type { ClusterTarget } from "../cluster.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { count } from "../format.ts";
import { progress } from "../progress.ts";
import { printMessage } from "../terminal.ts";
import { type Call, connectRegistry, ignoreNotFound, pathOf } from "./connection.ts";

const requestTimeoutMs = 30_000;

type Read = <T>(path: string) => Promise<T>;

/** Sends only the credentials in the URL, never those of the Pyralog cluster. */
function connectSource(text: string): Read {
  const url = URL.parse(text);
  if (url === null || !url.protocol.startsWith("http"))
    throw usageError("the registry's URL is invalid", "use http://HOST:8081");
  const base = url.origin + url.pathname.replace(/\/$/, "");
  const credentials = Buffer.from(unescape(`${url.username}:${url.password}`)).toString("base64");
  const headers = url.username === "" ? {} : { authorization: `Basic ${credentials}` };
  return async <T>(path: string) => {
    const fail = (code: CommandError["code"], reason: string): never => {
      throw new CommandError(
        code,
        `cannot read ${base}${path}: ${reason}`,
        "check the URL and its credentials",
      );
    };
    const response = await fetch(base + path, {
      headers,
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

/** Returns each version after those that it references. Versions in `known` are not read again. */
async function readVersions(
  read: Read,
  subjects: readonly string[],
  known: readonly VersionView[],
): Promise<VersionView[]> {
  const cached = new Map(known.map((each) => [pathOf(each.subject, each.version), each]));
  const pending = new Map<string, VersionView>();
  await forEachWithProgress(subjects, "reading subject", async (subject) => {
    const path = pathOf("subjects", subject, "versions");
    const all = await read<number[]>(`${path}?deleted=true`);
    const live = (await ignoreNotFound(read<number[]>(path))) ?? [];
    for (const version of all)
      pending.set(pathOf(subject, version), {
        ...(cached.get(pathOf(subject, version)) ??
          (await read<VersionView>(`${path}/${version}?deleted=true`))),
        deleted: !live.includes(version),
      });
  });
  const sorted: VersionView[] = [];
  const visit = ({ subject, version }: Pick<VersionView, "subject" | "version">): void => {
    const found = pending.get(pathOf(subject, version));
    if (found === undefined) return;
    pending.delete(pathOf(subject, version));
    found.references?.forEach(visit);
    sorted.push(found);
  };
  pending.forEach(visit);
  return sorted;
}

async function writeVersions(call: Call, versions: readonly VersionView[]): Promise<void> {
  await forEachWithProgress(versions, "importing version", (each) =>
    call("POST", pathOf("subjects", each.subject, "versions"), each).catch((error: Error) => {
      const next =
        'resolve that and repeat the import; clients cannot register schemas until it completes, or until you PUT {"mode":"READWRITE"} to /registry/mode';
      throw new CommandError(
        CommandExit.rejected,
        `cannot import version ${each.version} of "${each.subject}": ${error.message}`,
        next,
      );
    }),
  );
  for (const { subject, version, deleted } of versions.toReversed())
    if (deleted) await call("DELETE", pathOf("subjects", subject, "versions", version));
}

async function copyLevels(read: Read, call: Call, subjects: readonly string[]): Promise<void> {
  const unchecked: (string | undefined)[] = [];
  await forEachWithProgress([undefined, ...subjects], "copying level", async (subject) => {
    const path = pathOf("config", subject);
    const config = await ignoreNotFound(
      read<{ compatibilityLevel?: string; normalize?: boolean }>(path),
    );
    const { compatibilityLevel: compatibility, normalize } = config ?? {};
    if ((compatibility ?? normalize) !== undefined)
      await call("PUT", path, { compatibility, normalize });
    if (compatibility === "NONE") unchecked.push(subject);
  });
  // Apicurio reports NONE for a subject without its own rule, which here overrides the global level.
  for (const subject of unchecked)
    printMessage(
      subject === undefined
        ? "warning: the global compatibility level is now NONE, as in the source"
        : `warning: "${subject}" has level NONE; "pyralog schema level SUBJECT --unset" applies the global level`,
    );
}

/** Returns the source's versions. Given those of the previous call, it imports only after a change. */
export async function importRegistry(
  target: ClusterTarget,
  url: string,
  previous?: readonly VersionView[],
): Promise<readonly VersionView[]> {
  const read = connectSource(url);
  const subjects = await read<string[]>("/subjects?deleted=true");
  const versions = await readVersions(read, subjects, previous ?? []);
  if (Bun.deepEquals(versions, previous)) return versions;
  const call = await connectRegistry(target);
  const { mode } = await call<{ mode: string }>("GET", "/mode");
  // Keeps clients from taking an ID that is still to be imported.
  await call("PUT", "/mode?force=true", { mode: "IMPORT" });
  await writeVersions(call, versions);
  await copyLevels(read, call, subjects);
  // IMPORT is what an interrupted import leaves behind.
  await call("PUT", "/mode", { mode: mode === "IMPORT" ? "READWRITE" : mode });
  printMessage(`imported ${count(versions.length)} versions of ${count(subjects.length)} subjects`);
  return versions;
}
