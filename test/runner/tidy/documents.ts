// Rules for Markdown: titles, links and the structure of ADRs.

import { posix } from "node:path";

export interface Tree {
  /** All files of the repository, relative to its root. */
  readonly paths: ReadonlySet<string>;
  read(path: string): string;
}

function withoutCode(text: string): string {
  return text.replace(/^```[\s\S]*?^```/gm, "").replace(/`[^`\n]*`/g, "");
}

/** Returns the anchor that GitHub generates for a heading. */
function anchorOf(heading: string): string {
  const plain = heading.toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, "");
  return plain.trim().replace(/\s/g, "-");
}

function anchorsOf(text: string): ReadonlySet<string> {
  return new Set([...text.matchAll(/^#+ (.*)$/gm)].map((match) => anchorOf(match[1] ?? "")));
}

function checkLink(path: string, link: string, tree: Tree): string | null {
  if (/^[a-z]+:/.test(link)) return null;
  const [file = "", anchor] = link.split("#");
  const target = file === "" ? path : posix.join(posix.dirname(path), decodeURI(file));
  const folder = `${target.replace(/\/$/, "")}/`;
  const isFolder = [...tree.paths].some((each) => each.startsWith(folder));
  if (!tree.paths.has(target) && !isFolder) return `dead link '${link}'`;
  if (anchor === undefined || !target.endsWith(".md")) return null;
  return anchorsOf(tree.read(target)).has(anchor) ? null : `link '${link}' names no heading`;
}

const adrIndex = "docs/adr/README.md";
const adrParts = ["## Status", "## Context", "## Decision", "## Consequences"];

function checkAdr(path: string, text: string, tree: Tree): readonly string[] {
  const name = path.slice(path.lastIndexOf("/") + 1);
  const violations: string[] = [];
  if (!/^[0-9]{4}-[a-z0-9-]+\.md$/.test(name))
    violations.push("name the ADR like 0001-what-it-decides.md");
  const lines = text.split("\n");
  for (const part of adrParts) {
    if (!lines.includes(part)) violations.push(`the ADR has no '${part}' section`);
  }
  const map = tree.paths.has(adrIndex) ? tree.read(adrIndex) : "";
  if (!map.includes(`(${name})`)) violations.push(`link the ADR from ${adrIndex}`);
  return violations;
}

export function checkDocument(path: string, tree: Tree): readonly string[] {
  const text = withoutCode(tree.read(path));
  const titles = text.match(/^# /gm)?.length ?? 0;
  const violations = titles === 1 ? [] : [`${titles} titles; a document has exactly one '# '`];
  for (const match of text.matchAll(/\]\(([^)\s]+)\)/g)) {
    const violation = checkLink(path, match[1] ?? "", tree);
    if (violation !== null) violations.push(violation);
  }
  if (path.startsWith("docs/adr/") && path !== adrIndex)
    violations.push(...checkAdr(path, text, tree));
  return violations.map((message) => `${path}: ${message}`);
}
