// The buttons below a list that the API returns in pages.

import type { Query } from "../api/queries.ts";

export interface Paged<T> {
  readonly items: readonly T[];
  readonly nextCursor: string | null;
}

/** `cursors` has that of each page after the first, up to the current one. */
export function Pager(props: {
  cursors: readonly string[];
  page: Query<Paged<unknown>>;
  onChange: (cursors: readonly string[]) => void;
}) {
  const { cursors, onChange } = props;
  const next = props.page.data?.nextCursor ?? null;
  if (cursors.length === 0 && next === null) return null;
  return (
    <div class="row padded">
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
  );
}
