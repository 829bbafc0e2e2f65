// Deep copy and canonical serialization of a node's state, so that the explorer can backtrack and
// recognize visited states. Immutable values (messages, epochs, placements) are shared.

type Fields = Record<string, unknown>;

/** Identifies immutable objects, which are copied by reference. */
export type IsShared = (value: object) => boolean;

export function deepClone<T>(value: T, isShared: IsShared, seen = new Map<object, object>()): T {
  if (typeof value !== "object" || value === null || isShared(value)) return value;
  const existing = seen.get(value);
  if (existing !== undefined) return existing as T;
  if (ArrayBuffer.isView(value)) {
    const copy = (value as unknown as Float64Array).slice();
    seen.set(value, copy);
    return copy as unknown as T;
  }
  if (Array.isArray(value)) {
    const copy: unknown[] = [];
    seen.set(value, copy);
    for (const one of value) copy.push(deepClone(one, isShared, seen));
    return copy as unknown as T;
  }
  if (value instanceof Map) {
    const copy = new Map<unknown, unknown>();
    seen.set(value, copy);
    for (const [key, one] of value)
      copy.set(deepClone(key, isShared, seen), deepClone(one, isShared, seen));
    return copy as unknown as T;
  }
  if (value instanceof Set) {
    const copy = new Set<unknown>();
    seen.set(value, copy);
    for (const one of value) copy.add(deepClone(one, isShared, seen));
    return copy as unknown as T;
  }
  const copy = Object.create(Object.getPrototypeOf(value) as object) as Fields;
  seen.set(value, copy);
  for (const [name, one] of Object.entries(value)) copy[name] = deepClone(one, isShared, seen);
  return copy as unknown as T;
}

/** Statistics, which no decision reads. */
const ignoredFields = new Set(["retryCount", "lastRequestId"]);

/** Equal for nodes that behave identically. `nameOf` serializes shared objects. */
export function textOf(root: object, nameOf: (value: object) => string | null): string {
  const seen = new Set<object>();
  const text = (value: unknown): string => {
    if (typeof value !== "object" || value === null) return String(value);
    const name = nameOf(value);
    if (name !== null) return name;
    if (ArrayBuffer.isView(value)) return `[${(value as unknown as Float64Array).join()}]`;
    if (Array.isArray(value)) return `[${value.map(text).join()}]`;
    if (value instanceof Map || value instanceof Set) return `(${[...value].map(text).join()})`;
    // With one partition, a node has one instance of each class that it refers to more than once.
    if (seen.has(value)) return value.constructor.name;
    if (value.constructor !== Object) seen.add(value);
    let fields = "";
    for (const key in value)
      if (!ignoredFields.has(key)) fields += `${text((value as Fields)[key])},`;
    return `{${fields}}`;
  };
  return text(root);
}
