// Displays source text and record data. Everything is rendered in text nodes, never in markup.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count } from "./format.ts";
import { jsonToken } from "./json_text.ts";

/** Longer text is shown on request, and without highlighting. */
const initialLengthMax = 20_000;

export function highlightJson(text: string): ComponentChildren[] {
  const parts: ComponentChildren[] = [];
  let end = 0;
  for (const { 0: token, index } of text.matchAll(jsonToken)) {
    if (/^[{}[\],:]/.test(token)) continue;
    parts.push(text.slice(end, index));
    end = index + token.length;
    const stringKind = text[end] === ":" ? "json-key" : "json-string";
    parts.push(<span class={token.startsWith('"') ? stringKind : "json-literal"}>{token}</span>);
  }
  return [...parts, text.slice(end)];
}

export function Code({ text, isJson }: { readonly text: string; readonly isJson: boolean }) {
  const [isExpanded, setExpanded] = useState(false);
  const head = text.slice(0, initialLengthMax);
  return (
    <>
      <pre class="code" tabIndex={0}>
        {isJson ? highlightJson(head) : head}
        {isExpanded && text.slice(initialLengthMax)}
      </pre>
      {!isExpanded && text.length > initialLengthMax && (
        <button type="button" class="more" onClick={() => setExpanded(true)}>
          Show all {count(text.length)} characters
        </button>
      )}
    </>
  );
}
