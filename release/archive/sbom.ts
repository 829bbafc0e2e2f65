// Lists the third-party software in the executable: Bun, Zig and the bundled packages. NOTICE and
// the SBOM are generated from this list.

import { existsSync, readdirSync, readFileSync, realpathSync } from "node:fs";
import { dirname, join } from "node:path";
import { bundleInChild } from "../../src/console/bundle/bundle_macro.ts";
import { isJsonObject, type LockEntry, readLock } from "./lock.ts";
import { root, SetupError } from "../build/progress.ts";
import { zigVersion } from "../build/toolchain.ts";

export interface Component {
  readonly name: string;
  readonly version: string;
  /** The package URL that vulnerability scanners use. */
  readonly purl: string;
  /** SPDX expression. */
  readonly license: string;
  /** The license text that must be redistributed verbatim. */
  readonly text: string;
  /** SHA-512 in hexadecimal, where there is one. */
  readonly sha512: string | null;
  /** Names of components that it uses. */
  readonly needs: readonly string[];
}

const licenseFile = /^(licen[cs]e|copying|notice)/i;

/** Fallback texts for packages that declare a license but do not include it. */
const mit = `Permission is hereby granted, free of charge, to any person obtaining a copy of this software and
associated documentation files (the "Software"), to deal in the Software without restriction,
including without limitation the rights to use, copy, modify, merge, publish, distribute, sublicense,
and/or sell copies of the Software, and to permit persons to whom the Software is furnished to do so,
subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial
portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT
LIMITED TO THE WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT.
IN NO EVENT SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER
LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION
WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE.`;
const standard = new Map([
  ["MIT", mit],
  ["Apache-2.0", "See the LICENSE file for its terms."],
]);

function authorOf(manifest: Readonly<Record<string, unknown>>): string {
  const author = manifest["author"];
  const name = isJsonObject(author) ? author["name"] : author;
  return typeof name === "string" ? name : "its authors";
}

/** Returns the distinct copyright headers of `files`. */
function copyrightHeaders(files: readonly string[]): readonly string[] {
  const comment = /^(?:\/\/.*\n)+|^\/\*[\s\S]*?\*\//;
  const heads = files.map(
    (file) => comment.exec(readFileSync(join(root, file), "utf8"))?.[0] ?? "",
  );
  const texts = heads.filter((head) => /copyright/i.test(head));
  return [...new Set(texts.map((text) => text.replace(/^[/* ]+|\*\/$/gm, "").trim()))];
}

/**
 * Returns the package's license files, or else its copyright headers, or else the standard text.
 */
function textOf(folder: string, license: string, author: string, files: readonly string[]): string {
  const names = readdirSync(join(root, folder)).filter((name) => licenseFile.test(name));
  const texts = names.sort().map((name) => readFileSync(join(root, folder, name), "utf8").trim());
  if (texts.length > 0) return texts.join("\n\n");
  const headers = copyrightHeaders(files);
  if (headers.length > 0) return headers.join("\n\n");
  const terms = standard.get(license);
  if (terms === undefined) throw new SetupError(`${folder} includes no license text`);
  return `Copyright (c) ${author}\n\n${terms}`;
}

/** `files` are the package's bundled files. */
function packageOf(folder: string, locked: LockEntry, files: readonly string[]): Component {
  const manifest: unknown = JSON.parse(readFileSync(join(root, folder, "package.json"), "utf8"));
  if (!isJsonObject(manifest) || typeof manifest["license"] !== "string") {
    throw new SetupError(`${folder} declares no license`);
  }
  if (manifest["version"] !== locked.version) {
    throw new SetupError(`${folder} does not match the version in bun.lock; run: bun install`);
  }
  const license = manifest["license"];
  return {
    name: locked.name,
    version: locked.version,
    purl: `pkg:npm/${locked.name.replace("@", "%40")}@${locked.version}`,
    license,
    text: textOf(folder, license, authorOf(manifest), files),
    sha512: Buffer.from(locked.integrity.replace("sha512-", ""), "base64").toString("hex"),
    needs: locked.needs,
  };
}

/** Returns the packages that contributed to the bundle, according to the bundler's metafile. */
function bundled(metafile: unknown): readonly Component[] {
  const inputs = isJsonObject(metafile) ? metafile["inputs"] : undefined;
  if (!isJsonObject(inputs)) throw new Error("the bundler's metafile names no inputs");
  const lock = readLock();
  const files = Map.groupBy(
    // The metafile omits what a macro embeds (src/client/records/wasm_binary.ts and the console).
    [
      ...Object.keys(inputs),
      ...bundleInChild("inputs"),
      "node_modules/@platformatic/wasm-utils/dist/native.wasm",
    ],
    (path) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? "",
  );
  files.delete("");
  const packages = [...files].sort().map(([folder, bundledFiles]) => {
    const locked = lock.get(folder.replaceAll("node_modules/", ""));
    if (locked === undefined) throw new SetupError(`${folder} is not in bun.lock`);
    return packageOf(folder, locked, bundledFiles);
  });
  // One version of a package can be installed in several folders.
  return [...new Map(packages.map((each) => [each.purl, each])).values()];
}

/** Bun links many libraries. The bun-types package includes the page that lists their licenses. */
function bun(): Component {
  const page = join(root, "node_modules/bun-types/docs/project/license.mdx");
  const about = readFileSync(page, "utf8").replace(/^---[\s\S]*?---\s*/, "");
  const lgpl = readFileSync(join(root, "release/licenses/LGPL-2.1.txt"), "utf8");
  return {
    name: "bun",
    version: Bun.version,
    purl: `pkg:npm/bun@${Bun.version}`,
    license: "MIT AND LGPL-2.1-or-later",
    text: `Copyright (c) Oven\n\n${mit}\n\n${about.trim()}\n\n${lgpl.trim()}`,
    sha512: null,
    needs: [],
  };
}

/** Parts of its standard library are in the storage library. */
function zig(compiler: string): Component {
  const license = join(dirname(realpathSync(compiler)), "LICENSE");
  if (!existsSync(license)) {
    throw new SetupError(
      `no LICENSE file next to ${compiler}; unset PYRALOG_ZIG to use the official compiler`,
    );
  }
  return {
    name: "zig",
    version: zigVersion,
    purl: `pkg:pypi/ziglang@${zigVersion}`,
    license: "MIT",
    text: readFileSync(license, "utf8").trim(),
    sha512: null,
    needs: [],
  };
}

export function componentsOf(metafile: unknown, compiler: string): readonly Component[] {
  return [bun(), zig(compiler), ...bundled(metafile)];
}

export function notice(components: readonly Component[]): string {
  const line = "=".repeat(80);
  const parts = components.map(
    ({ name, version, license, text }) => `${line}\n${name} ${version} (${license})\n\n${text}\n`,
  );
  return `Pyralog contains the software named below, each under its own license.\n\n${parts.join("\n")}`;
}

/** Returns a CycloneDX 1.6 SBOM. It has no serial number, to keep releases reproducible. */
export function billOfMaterials(
  components: readonly Component[],
  version: string,
  date: Date,
): string {
  const self = `pkg:generic/pyralog@${version}`;
  const refs = new Map(components.map(({ name, purl }) => [name, purl]));
  const dependsOn = (names: readonly string[]): readonly string[] =>
    names.flatMap((name) => refs.get(name) ?? []).sort();
  const document = {
    $schema: "http://cyclonedx.org/schema/bom-1.6.schema.json",
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: {
      timestamp: date.toISOString(),
      component: {
        type: "application",
        "bom-ref": self,
        name: "pyralog",
        version,
        licenses: [{ license: { id: "Apache-2.0" } }],
      },
    },
    components: components.map(({ name, version: componentVersion, purl, license, sha512 }) => ({
      type: name === "bun" ? "platform" : "library",
      "bom-ref": purl,
      name,
      version: componentVersion,
      ...(sha512 === null ? {} : { hashes: [{ alg: "SHA-512", content: sha512 }] }),
      licenses: [{ expression: license }],
      purl,
    })),
    dependencies: [
      { ref: self, dependsOn: [...refs.values()].sort() },
      ...components.map(({ purl, needs }) => ({ ref: purl, dependsOn: dependsOn(needs) })),
    ],
  };
  return `${JSON.stringify(document, null, 2)}\n`;
}
