import { expect, test } from "bun:test";
import type { ConfigEntry } from "../admin/admin.ts";
import { isHeldAgainst, queueConfigChanges } from "./queue_configs.ts";

const holds = "pyralog.queue.holds";
const defaults = "pyralog.mirror.defaults";
const all = () => true;

/** A topic of Pyralog with these configs of its own, and otherwise the given defaults. */
function topic(own: Record<string, string>, inherited: Record<string, string> = { [holds]: "" }) {
  const values = { "retention.ms": "1000", "retention.bytes": "-1", ...inherited, ...own };
  return Object.entries(values).map(([name, value]): ConfigEntry => {
    return {
      name,
      value,
      source: name in own ? "topic" : "default",
      readOnly: false,
      documentation: null,
    };
  });
}

test("mirror: the source decides about the holds of selected groups, and others keep theirs", () => {
  const source = topic({ [holds]: "new,left%2C:first-use" });
  const destination = topic({ [holds]: "gone,moved" });
  expect(
    queueConfigChanges(source, destination, (group) => ["new", "gone"].includes(group)),
  ).toEqual([{ [holds]: "left%2C:first-use,moved,new" }]);
  expect(queueConfigChanges(source, topic({ [holds]: "new,left%2C:first-use" }), all)).toEqual([]);
});

test("mirror: Kafka neither gets nor removes a hold", () => {
  const kafka = topic({}, {});
  const pyralog = topic({ [holds]: "g" });
  expect([
    queueConfigChanges(kafka, pyralog, all),
    queueConfigChanges(pyralog, kafka, all),
  ]).toEqual([[], []]);
});

test("mirror: only a limit that is a default in the source is marked as one", () => {
  const changes = { "retention.ms": "1000" };
  const other = topic({}, { [holds]: "", "retention.ms": "5" });
  const marked = { [defaults]: "retention.ms:1000" };
  expect([
    queueConfigChanges(topic({}), other, all, { changes }),
    // An earlier mirror has set the value, or the source is itself a copy.
    queueConfigChanges(topic({}), topic(changes), all),
    queueConfigChanges(topic({ ...changes, ...marked }), other, all, { changes }),
    queueConfigChanges(topic(changes), other, all, { changes }),
    queueConfigChanges(topic({}), other, all, { changes, overrides: changes }),
    queueConfigChanges(topic(changes), topic({ ...changes, ...marked }), all),
  ]).toEqual([[marked], [marked], [marked], [], [], [{ [defaults]: "" }]]);
});

test("mirror: a hold protects its own group, against defaults and their copies", () => {
  const copied = { [holds]: "g", [defaults]: "retention.ms:7" };
  const isHeld = (own: Record<string, string>, group = "g") =>
    isHeldAgainst(topic(own), group, "retention.ms");
  expect([
    isHeld(copied),
    isHeld(copied, "other"),
    ...["7", "8"].map((ms) => isHeld({ ...copied, "retention.ms": ms })),
  ]).toEqual([true, false, true, false]);
});
