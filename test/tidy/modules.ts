// The modules of src/, the imports allowed between them, and the definition of purity. Changing the
// table changes the architecture; keep ARCHITECTURE.md and STYLE.md in step.

/** Maps each module to the modules it may import. A module may list only modules above it. */
export const rooms: Readonly<Record<string, readonly string[]>> = {
  base: [],
  proto: [],
  wire: ["base", "proto"],
  raft: ["base"],
  metadata: ["base"],
  replication: ["base"],
  coordinator: ["base"],
  broker: ["base", "wire", "metadata", "replication", "coordinator"],
  controller: ["base", "wire", "raft", "metadata"],
  node: ["base", "broker", "controller"],
  storage: ["base"],
  client: ["base", "wire"],
  registry: ["base"],
  tier: ["base"],
  // metadata declares the `[kafka]` settings that the server's configuration validates.
  server: [...["base", "wire", "metadata", "broker", "node"], ...["storage", "registry", "tier"]],
  cli: ["base", "client"],
  console: ["base"],
  main: ["base", "server", "cli", "console"],
};

const core = [
  "controller",
  "base",
  "raft",
  "metadata",
  "replication",
  "coordinator",
  "broker",
  "node",
];
const pure = new Set([...core, "proto", "wire"]);
/** Modules without an entry file. Their files are imported directly. */
const doorless = new Set(["base", "proto", "wire"]);
/**
 * Files that other modules may import besides the entry file. Going through the entry file would
 * create a cycle or load code that the importer does not need.
 */
const sideDoors = new Set([
  "src/core/broker/apis.ts",
  "src/server/config/config_report.ts",
  "src/server/start.ts",
]);
/** Modules that encode and decode the internal records declared in proto/records. */
const recordRooms = new Set(["server", "broker", "controller"]);

const ambient =
  /(?<![.\w$])(Date|performance|crypto|process|console|fetch|Bun|Worker|WeakRef|FinalizationRegistry|globalThis|setTimeout|setInterval|setImmediate|queueMicrotask|async|await|Promise|eval)\b(?!\s*:)|Math\.random|new Function/;

export function roomOf(path: string): string {
  const [top = "", second = "", third = ""] = path.split("/");
  if (top === "proto") return "proto";
  if (path === "src/main.ts") return "main";
  return second === "core" ? third : second;
}

/**
 * Allows type-only imports of branded IDs in proto, of message types in every module above base,
 * and of the HTTP API's types in its clients.
 */
function typeOnly(room: string, target: string): boolean {
  if (room === "proto") return target.startsWith("src/base/");
  if (target.startsWith("proto/")) return room !== "base";
  return target === "src/server/http/api.ts" && (room === "cli" || room === "console");
}

/** Loaded only with `import()`, so it costs nothing at startup or on an idle node. */
const onDemand = "src/server/rpc/";

interface Import {
  readonly spec: string;
  readonly erased: boolean;
  /** A dynamic `import()`. */
  readonly late: boolean;
}

function importsOf(text: string): readonly Import[] {
  const statement = /^\s*((?:import|export)\s[^;"]*?\bfrom\s*|import\s*)"([^"]+)"/gm;
  const call = /\bimport\s*\(\s*"([^"]+)"/g;
  const statements = [...text.matchAll(statement)].map((match) => ({
    spec: match[2] ?? "",
    erased: /^(import|export)\s+type\b/.test(match[1] ?? ""),
    late: false,
  }));
  const calls = [...text.matchAll(call)].map((match) => ({
    spec: match[1] ?? "",
    erased: false,
    late: true,
  }));
  return [...statements, ...calls];
}

function importLaw(path: string, room: string, { spec, erased, late }: Import): string | null {
  const isTest = path.endsWith(".test.ts");
  if (!spec.startsWith(".")) {
    if (spec === "bun:ffi" && room !== "storage") return "bun:ffi belongs to storage/";
    const foreign = pure.has(room) && !isTest;
    return foreign ? `a pure room imports package '${spec}'; move it to server/` : null;
  }
  if (!/\.(ts|tsx|json)$/.test(spec)) return `import '${spec}' with its extension`;
  const target = new URL(spec, `file:///${path}`).pathname.slice(1);
  if (!/^(src|proto)\//.test(target)) {
    return isTest || target === "package.json"
      ? null
      : `src imports '${target}', which never ships`;
  }
  if (!erased && !late && !isTest && target.startsWith(onDemand) && !path.startsWith(onDemand))
    return `'${target}' is loaded on demand; use import()`;
  const other = roomOf(target);
  if (other === room || (erased && typeOnly(room, target))) return null;
  if (target.startsWith("proto/records/") && recordRooms.has(room)) return null;
  if (!rooms[room]?.includes(other)) {
    return `${room} may not import ${other}; emit an effect or move the type to base/`;
  }
  const door = doorless.has(other) || sideDoors.has(target);
  return door || target.endsWith(`/${other}/${other}.ts`)
    ? null
    : `import ${other} through its front door ${other}/${other}.ts`;
}

/** Checks the transpiled source, so comments and types are ignored but template strings are not. */
function purityLaw(room: string, text: string): string | null {
  const code = new Bun.Transpiler({ loader: "ts" }).transformSync(text);
  const bare = code.replace(/"(?:\\.|[^"\\])*"/g, '""');
  const token = ambient.exec(room === "wire" ? bare.replaceAll("new Function", "") : bare);
  if (token === null) return null;
  return `'${token[0]}' in a pure room; take it as an argument, an input or an effect`;
}

/** Returns the violations in one file of src/ or proto/. */
export function roomLaws(path: string, text: string): readonly string[] {
  const room = roomOf(path);
  if (rooms[room] === undefined) {
    return [`${path}: unknown room '${room}'; add it to test/tidy/modules.ts and STYLE.md`];
  }
  const wrong = importsOf(text).map((each) => importLaw(path, room, each));
  if (pure.has(room) && !path.endsWith(".test.ts")) wrong.push(purityLaw(room, text));
  return wrong.flatMap((words) => (words === null ? [] : [`${path}: ${words}`]));
}
