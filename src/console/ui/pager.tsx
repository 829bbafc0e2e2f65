// The buttons below a list that the API returns in pages.

import type { ComponentChildren } from "preact";
import type { Query } from "../api/queries.ts";

export interface Paged<T> {
  readonly items: readonly T[];
  readonly nextCursor: string | null;
}

/** In a URL, the cursors are separated by spaces. */
export function cursorsOf(text: string): string[] {
  return text === "" ? [] : text.split(" ");
}

/** `cursors` has that of each page after the first, up to the current one. `children` act on the page's rows. */
export function Pager(props: {
  cursors: readonly string[];
  page: Query<Paged<unknown>>;
  onChange: (cursors: readonly string[]) => void;
  children?: ComponentChildren;
}) {
  const { cursors, onChange } = props;
  const next = props.page.data?.nextCursor ?? null;
  const hasPages = cursors.length > 0 || next !== null;
  return (
    <div class="row pager">
      {props.children}
      {hasPages && (
        <div class="row">
          <button
            type="button"
            disabled={cursors.length === 0}
            onClick={() => onChange(cursors.slice(0, -1))}
          >
            Previous page
          </button>
          <button
            type="button"
            disabled={next === null}
            onClick={() => onChange([...cursors, next ?? ""])}
          >
            Next page
          </button>
        </div>
      )}
    </div>
  );
}
