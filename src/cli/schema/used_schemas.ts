// Which schemas of a registry some topics need (ADR 387): those of their own subjects, those whose IDs are in
// a sample of their records, and whatever those reference.

import { targetOf } from "../../contracts/log/delays.ts";
import { type Cluster, type NamedSchema, sampleSchemaIds } from "../../mirror/mirror.ts";
import { keyOf, topicOf } from "./import.ts";

/** How many topics that already have a sample get a new one in each call of `find`. */
const resampledTopicsMax = 8;
/** Of one topic. Binary data can look like any number of IDs. */
const unlistedIdsMax = 10;

export interface Uses<T> {
  /** In the order of the registry's list. */
  readonly used: readonly T[];
  /** By topic: sampled IDs that the list lacks. */
  readonly unlisted: ReadonlyMap<string, readonly number[]>;
  /** Leaves out the subjects that the topic only might use. */
  readonly usedBy: (topic: string) => readonly T[];
}

export class UsedSchemas {
  readonly #cluster: Cluster;
  /** The IDs of each topic that has had records, the oldest sample first. */
  readonly #samples = new Map<string, ReadonlySet<number>>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** `all` has the schemas of the cluster's registry. A failed sample goes to `onError`, which may throw. */
  async find<T extends NamedSchema>(
    all: readonly T[],
    names: ReadonlySet<string>,
    onError: (error: unknown) => undefined = (error) => {
      throw error;
    },
  ): Promise<Uses<T>> {
    const { topics } = await this.#cluster.topics(() => true);
    const listed = new Set(all.map(({ id }) => id));
    const sampled = this.#samples.keys().filter((name) => names.has(name));
    const fresh = new Set(sampled.drop(resampledTopicsMax));
    const due = [...names.difference(fresh)].flatMap((name) => topics.get(name) ?? []);
    for (const [name, ids] of (await sampleSchemaIds(this.#cluster, due).catch(onError)) ?? []) {
      const earlier = this.#samples.get(name) ?? new Set<number>();
      this.#samples.delete(name);
      this.#samples.set(name, ids.union(earlier.intersection(listed)));
    }
    const idsOf = (name: string) => this.#samples.get(name) ?? new Set<number>();
    const unlisted = new Map<string, number[]>();
    for (const name of names) {
      const ids = [...idsOf(name).difference(listed)].slice(0, unlistedIdsMax);
      if (ids.length > 0) unlisted.set(name, ids);
    }
    const ids = new Set(names.values().flatMap(idsOf));
    const subjects = selectSubjects(all, names, ids, (name) => topics.has(name));
    const isUsedBy = (name: string, { subject, id }: T) =>
      topicOf(subject) === (targetOf(name) ?? name) || idsOf(name).has(id);
    return {
      used: withReferences(all, ({ subject }) => subjects.has(subject)),
      unlisted,
      usedBy: (name) => withReferences(all, (each) => isUsedBy(name, each)),
    };
  }
}

/** `ids` are those in the records of the topics with these `names`. */
function selectSubjects(
  all: readonly NamedSchema[],
  names: ReadonlySet<string>,
  ids: ReadonlySet<number>,
  isTopic: (name: string) => boolean,
): Set<string> {
  const own = all.filter(({ subject }) => names.has(topicOf(subject)));
  const otherIds = ids.difference(new Set(own.map(({ id }) => id)));
  const seen = all.filter(({ id }) => otherIds.has(id));
  // A topic whose subjects are named after record types can use any of them, and a sample misses rare ones.
  const isOfRecordType = ({ subject }: NamedSchema) => !isTopic(topicOf(subject));
  const possible = seen.some(isOfRecordType) ? all.filter(isOfRecordType) : [];
  return new Set([...own, ...seen, ...possible].map(({ subject }) => subject));
}

function withReferences<T extends NamedSchema>(
  all: readonly T[],
  selects: (schema: T) => boolean,
): T[] {
  const byKey = new Map(all.map((each) => [keyOf(each), each]));
  const selected = new Set(all.filter(selects));
  // The loop also visits what it adds.
  for (const { references } of selected)
    for (const reference of references ?? []) {
      const referenced = byKey.get(keyOf(reference));
      if (referenced !== undefined) selected.add(referenced);
    }
  return all.filter((each) => selected.has(each));
}
