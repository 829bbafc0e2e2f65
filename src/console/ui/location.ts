// Console URLs. View state lives in the query string, so any view can be bookmarked or shared.

import { useLocation } from "preact-iso/router";
import { isUnaddressable } from "../api/request.ts";

/** A name that no URL can contain leads to a page that says so. */
export function href(...segments: readonly (string | number)[]): string {
  const name = segments.map(String).find((each) => each !== "" && isUnaddressable(each));
  if (name !== undefined) return `/console/unaddressable?name=${name}`;
  return ["/console", ...segments.map(encodeURIComponent)].join("/");
}

/**
 * Returns the query parameters with their defaults, and a function that changes some of them.
 * With `isNewEntry`, Back undoes the change.
 */
export function useParams<T extends Record<string, string>>(defaults: T) {
  const router = useLocation();
  const values: T = { ...defaults, ...router.query };
  const update = (changes: Partial<T>, isNewEntry = false): void => {
    const search = new URLSearchParams(location.search);
    for (const [name, value] of Object.entries<string | undefined>(changes)) {
      if (value === undefined || value === defaults[name]) search.delete(name);
      else search.set(name, value);
    }
    router.route(
      search.size === 0 ? router.path : `${router.path}?${search.toString()}`,
      !isNewEntry,
    );
  };
  return [values, update] as const;
}
