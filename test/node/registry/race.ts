// Races registrations through several registries, and checks the invariants afterward.

import type { SchemaVersion } from "../../../src/registry/contract.ts";

type Registration = Pick<SchemaVersion, "subject" | "schema" | "id">;

/**
 * Each subject gets six attempts: two for each of three sizes. Schemas of the same size are
 * compatible, and all others are incompatible in both directions.
 */
export function contender(i: number) {
  return {
    subject: `race-${Math.floor(i / 6)}`,
    schema: JSON.stringify({ type: "fixed", name: "F", doc: `${i}`, size: 1 + (i % 3) }),
  };
}

/** Returns the violated invariants. */
export function checkRace(
  acknowledged: readonly Registration[],
  stored: readonly Registration[],
): string[] {
  const all = [...acknowledged, ...stored];
  const varies = (key: "id" | "subject", value: (each: Registration) => unknown) =>
    Map.groupBy(all, (each) => each[key])
      .values()
      .some((group) => new Set(group.map(value)).size > 1);
  const keyOf = ({ subject, id, schema }: Registration) => [subject, id, schema].join();
  const kept = new Set(stored.map(keyOf));
  const violations = {
    "an acknowledged schema is lost": acknowledged.some((each) => !kept.has(keyOf(each))),
    "an ID has two schemas": varies("id", ({ schema }) => schema),
    "incompatible versions both succeeded": varies(
      "subject",
      ({ schema }) => JSON.parse(schema).size,
    ),
  };
  return Object.entries(violations).flatMap(([name, isViolated]) => (isViolated ? [name] : []));
}
