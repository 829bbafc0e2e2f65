// Jumps to a page, topic, group or subject by name.

import { useState } from "preact/hooks";
import { useApi, useList, useTopics } from "../api/queries.ts";
import { count, rankMatches } from "../ui/format.ts";
import { Dialog, SearchBox } from "../ui/forms.tsx";
import { href } from "../ui/location.ts";

const resultsMax = 9;

function onKeyDown(event: KeyboardEvent & { currentTarget: HTMLElement }): void {
  const stops = [...event.currentTarget.querySelectorAll<HTMLElement>("input, a")];
  const index = stops.findIndex((stop) => stop === document.activeElement);
  if (event.key === "ArrowDown") stops[index + 1]?.focus();
  else if (event.key === "ArrowUp") stops[index - 1]?.focus();
  else if (event.key === "Enter" && index === 0) stops[1]?.click();
  else return;
  event.preventDefault();
}

export function Palette(props: {
  pages: readonly { label: string; url: string }[];
  onClose: () => void;
}) {
  const [search, setSearch] = useState("");
  const topics = useTopics().data ?? [];
  const groups = useList("GET /v1/groups", {}, 0).data ?? [];
  const subjects = useApi("GET /registry/subjects", {}, 0).data ?? [];
  const entry = (kind: string, label: string) => ({ kind, label, url: href(`${kind}s`, label) });
  const all = [
    ...props.pages.map((page) => ({ ...page, kind: "page" })),
    ...topics.flatMap(({ name, internal }) =>
      internal && name !== search ? [] : entry("topic", name),
    ),
    ...groups.map(({ group }) => entry("group", group)),
    ...subjects.map((subject) => entry("schema", subject)),
  ];
  const results = rankMatches(all, ({ label }) => label, search);
  return (
    <Dialog title="Go to" onClose={props.onClose}>
      <div class="palette padded" onKeyDown={onKeyDown}>
        <SearchBox label="Page, topic, group or subject" value={search} onInput={setSearch} />
        {results.slice(0, resultsMax).map(({ kind, label, url }) => (
          <a
            key={url}
            href={url}
            onClick={(event) => event.currentTarget.closest("dialog")?.close()}
          >
            {label} <small>{kind}</small>
          </a>
        ))}
        {results.length > resultsMax && (
          <p class="muted">{count(results.length - resultsMax)} more. Type more of the name.</p>
        )}
        {results.length === 0 && <p class="muted">Nothing matches.</p>}
      </div>
    </Dialog>
  );
}
