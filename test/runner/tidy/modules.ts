// The modules of src/, the imports allowed between them, and the definition of purity. Changing the
// table changes the architecture; keep ARCHITECTURE.md in step.

const shared = ["base", "limits", "text", "contracts"];

/** Maps each module to the modules it may import. A module may list only modules above it. */
export const modules: Readonly<Record<string, readonly string[]>> = {
  base: [],
  limits: ["base"],
  text: ["base", "limits"],
  contracts: ["base", "limits"],
  proto: [],
  wire: [...shared, "proto"],
  raft: shared,
  metadata: shared,
  replication: shared,
  partition: [...shared, "wire", "metadata", "replication"],
  coordinator: [...shared, "wire", "metadata", "partition"],
  queue: [...shared, "wire", "metadata", "partition", "coordinator"],
  delays: [...shared, "wire", "metadata", "partition"],
  broker: [...shared, "wire", "metadata", "partition", "coordinator", "queue", "delays"],
  controller: [...shared, "wire", "raft", "metadata"],
  node: [...shared, "broker", "controller"],
  disaster_recovery: [...shared, "wire", "metadata", "partition", "coordinator", "controller"],
  platform: [],
  calendar: shared,
  supervision: shared,
  storage: shared,
  record_codec: [...shared, "wire", "storage"],
  admin: [...shared, "wire"],
  client: [...shared, "wire", "admin"],
  mirror: [...shared, "wire", "admin", "client"],
  registry: [...shared, "record_codec"],
  object_store: [...shared, "platform"],
  // metadata declares the `[kafka]` settings that the server's configuration validates.
  server: [
    ...shared,
    ...["wire", "metadata", "broker", "node", "disaster_recovery"],
    ...["admin", "storage", "registry", "object_store", "platform", "supervision", "calendar"],
  ],
  api: [
    ...shared,
    ...["wire", "metadata", "broker", "node"],
    ...["admin", "record_codec", "storage", "registry", "calendar", "server"],
  ],
  cli: [
    ...shared,
    ...["admin", "record_codec", "client", "mirror", "platform", "supervision", "calendar"],
  ],
  console: shared,
  main: [...shared, "server", "api", "cli", "console"],
};

/**
 * Maps each folder of the two large modules to the folders of `server` and `api` that it may import.
 * A folder may list only folders above it. The files at the top of `server` and `api` assemble their
 * module, and may import any of its folders.
 */
const folders: Readonly<Record<string, readonly string[]>> = Object.fromEntries(
  Object.entries({
    "server/admission": "",
    "server/sockets": "",
    "server/runtime": "admission",
    "server/observability": "runtime",
    "server/config": "runtime observability",
    "server/process": "runtime config",
    "server/access": "observability config",
    "server/peers": "sockets runtime observability config",
    "server/machine": "observability config process",
    "server/validation": "process access",
    "server/background": "process validation",
    "server/host": "admission runtime observability config process access validation background",
    "server/requests": "admission process access peers host",
    "server/listeners":
      "admission sockets runtime observability config process access validation host requests",
    "server/supervised": "config host listeners",
    "server/disaster_recovery": "config process background",
    "server/workers": "runtime observability config process peers validation background host",
    "api/gateway": "runtime observability process access validation host requests",
    "api/schemas": "process requests gateway",
    "api/records": "observability process validation gateway schemas",
    "api/rpc": "config access listeners gateway records",
    "api/http": "runtime observability config process access listeners gateway schemas records rpc",
    "api/workers": "process validation gateway schemas records",
  }).map(([folder, imports]) => [folder, imports.split(" ")]),
);

/** Returns why a file of `server` or `api` may not import another file of these modules. */
function checkFolders(path: string, target: string): string | null {
  const [from, to] = [path, target].map((each) => each.split("/").slice(1, -1).slice(0, 2));
  if (from?.[1] === undefined || path.endsWith(".test.ts")) return null;
  const folder = from.join("/");
  const allowed = folders[folder];
  if (allowed === undefined) return `unknown folder '${folder}'; add it to \`folders\``;
  if (folder === to?.join("/") || allowed.includes(to?.[1] ?? "/")) return null;
  // Recovery opens a data directory as a starting node does.
  if (folder === "server/disaster_recovery" && target === "src/server/startup.ts") return null;
  return `${folder} may not import ${to?.join("/")}`;
}

const selectFolder = "src/core/queue/select/";

/** A selector's folder is private to that selector, and to the files at the top of select/. */
function checkSelectors(path: string, target: string): string | null {
  if (!target.startsWith(selectFolder)) return null;
  const [from, to] = [path, target].map((each) => each.slice(0, each.lastIndexOf("/") + 1));
  if (to === selectFolder || from === selectFolder || from === to) return null;
  return `${to} is private; add what is needed to Selector, or to a file at the top of select/`;
}

const core = [
  "controller",
  ...shared,
  "raft",
  "metadata",
  "replication",
  "partition",
  "coordinator",
  "queue",
  "delays",
  "broker",
  "node",
  "disaster_recovery",
];
const pure = new Set([...core, "proto", "wire"]);
/** Modules without an entry file. Their files are imported directly. */
const withoutEntryFile = new Set([...shared, "proto", "wire"]);
/**
 * Files that other modules may import besides the entry file. Going through the entry file would
 * create a cycle or load code that the importer does not need.
 */
const extraEntryFiles = new Set([
  "src/client/internal.ts",
  "src/console/bundle/files.ts",
  "src/core/broker/apis.ts",
  "src/core/controller/offline.ts",
  "src/core/coordinator/groups.ts",
  "src/core/coordinator/transactions.ts",
  "src/record_codec/byte_writer.ts",
  "src/registry/contract.ts",
  "src/registry/formats/tasks.ts",
  "src/server/config/config_report.ts",
  "src/server/disaster_recovery/recover.ts",
  "src/server/listeners/api_contract.ts",
  "src/server/start.ts",
]);
/** Modules that encode and decode the internal records declared in proto/records. */
const recordModules = new Set(["server", "api", "coordinator", "controller"]);

const ambient =
  /(?<![.\w$])(Date|performance|crypto|process|console|fetch|Bun|Worker|WeakRef|FinalizationRegistry|globalThis|setTimeout|setInterval|setImmediate|queueMicrotask|async|await|Promise|eval)\b(?!\s*:)|Math\.random|new Function/;

export function moduleOf(path: string): string {
  const [top = "", second = "", third = ""] = path.split("/");
  if (top === "proto") return "proto";
  if (path === "src/main.ts") return "main";
  return second === "core" ? third : second;
}

/**
 * Allows type-only imports of branded IDs in proto, of message types in every module above base,
 * and of the HTTP API's types in its clients.
 */
function typeOnly(module: string, target: string): boolean {
  if (module === "proto") return /^src\/(base|contracts)\//.test(target);
  if (target.startsWith("proto/")) return !shared.includes(module);
  return target === "src/api/http/app.ts" && (module === "cli" || module === "console");
}

/** Loaded only with `import()`, so it costs nothing at startup or on an idle node. */
const onDemand = "src/api/rpc/";

interface Import {
  readonly spec: string;
  readonly isTypeOnly: boolean;
  /** A dynamic `import()`. */
  readonly isDynamic: boolean;
}

function importsOf(text: string): readonly Import[] {
  const statement = /^\s*((?:import|export)\s[^;"]*?\bfrom\s*|import\s*)"([^"]+)"/gm;
  const call = /\bimport\s*\(\s*"([^"]+)"/g;
  const statements = [...text.matchAll(statement)].map((match) => ({
    spec: match[2] ?? "",
    isTypeOnly: /^(import|export)\s+type\b/.test(match[1] ?? ""),
    isDynamic: false,
  }));
  const calls = [...text.matchAll(call)].map((match) => ({
    spec: match[1] ?? "",
    isTypeOnly: false,
    isDynamic: true,
  }));
  return [...statements, ...calls];
}

function resolveImport(path: string, spec: string): string {
  return new URL(spec, `file:///${path}`).pathname.slice(1);
}

/** Returns the repository files that a file imports, including type-only and dynamic imports. */
export function importedPaths(path: string, text: string): readonly string[] {
  const relative = importsOf(text).filter(({ spec }) => spec.startsWith("."));
  return relative.map(({ spec }) => resolveImport(path, spec));
}

function checkImport(
  path: string,
  module: string,
  { spec, isTypeOnly, isDynamic }: Import,
): string | null {
  const isTest = path.endsWith(".test.ts");
  if (!spec.startsWith(".")) {
    if (
      spec === "bun:ffi" &&
      !["storage", "platform"].includes(module) &&
      path !== "src/server/runtime/tcp_sockets.ts"
    )
      return "bun:ffi belongs to storage/";
    // These packages are themselves pure.
    if (spec === "re2js" && path === "src/text/regex.ts") return null;
    if (spec.startsWith("@exodus/bytes/") && path === "src/text/decode.ts") return null;
    const foreign = pure.has(module) && !isTest;
    return foreign ? `a pure module imports package '${spec}'; move it to server/` : null;
  }
  if (!/\.(ts|tsx|json)$/.test(spec)) return `import '${spec}' with its extension`;
  const target = resolveImport(path, spec);
  if (!/^(src|proto)\//.test(target)) {
    return isTest || target === "package.json"
      ? null
      : `src imports '${target}', which never ships`;
  }
  if (
    !isTypeOnly &&
    !isDynamic &&
    !isTest &&
    target.startsWith(onDemand) &&
    !path.startsWith(onDemand)
  )
    return `'${target}' is loaded on demand; use import()`;
  const other = moduleOf(target);
  if (
    module === "api"
      ? other === "api" || other === "server"
      : module === "server" && other === "server"
  )
    return checkFolders(path, target);
  if (other === module) return checkSelectors(path, target);
  if (isTypeOnly && typeOnly(module, target)) return null;
  if (target.startsWith("proto/records/") && recordModules.has(module)) return null;
  if (!modules[module]?.includes(other)) {
    return `${module} may not import ${other}; emit an effect or move the type to contracts/`;
  }
  const isExempt = withoutEntryFile.has(other) || extraEntryFiles.has(target);
  return isExempt || target.endsWith(`/${other}/${other}.ts`)
    ? null
    : `import ${other} through its entry file ${other}/${other}.ts`;
}

/** Checks the transpiled source, so comments and types are ignored but template strings are not. */
function checkPurity(module: string, text: string): string | null {
  const code = new Bun.Transpiler({ loader: "ts" }).transformSync(text);
  const bare = code.replace(/"(?:\\.|[^"\\])*"/g, '""');
  const token = ambient.exec(module === "wire" ? bare.replaceAll("new Function", "") : bare);
  if (token === null) return null;
  return `'${token[0]}' in a pure module; take it as an argument, an input or an effect`;
}

const interfaces = new Set(["api", "cli", "client", "console"]);
/** What a second copy of a rule of src/admin would need, or what would bypass the rule. */
const adminInternals =
  /access\/ip_bits\.ts|wire\/acls\.ts|\b(storeAcls|storeQuotas)\b|(call|request)\("(CreateAcls|DeleteAcls|AlterClientQuotas|AlterUserScramCredentials)"/;

function checkInterface(text: string): string | null {
  const [token] = adminInternals.exec(text) ?? [];
  return token === undefined ? null : `'${token}' in an interface; call the rule in src/admin`;
}

/** Returns the violations in one file of src/ or proto/. */
export function checkModule(path: string, text: string): readonly string[] {
  const module = moduleOf(path);
  if (modules[module] === undefined) {
    return [
      `${path}: unknown module '${module}'; add it to test/runner/tidy/modules.ts and ARCHITECTURE.md`,
    ];
  }
  const violations = importsOf(text).map((each) => checkImport(path, module, each));
  if (pure.has(module) && !path.endsWith(".test.ts")) violations.push(checkPurity(module, text));
  if (interfaces.has(module) && !path.endsWith(".test.ts")) violations.push(checkInterface(text));
  return violations.flatMap((message) => (message === null ? [] : [`${path}: ${message}`]));
}
