// A few seeds of the simulator of job IDs, and the histories that its checker must reject.

import { expect, test } from "bun:test";
import { IdHistory } from "./checkers/id_history.ts";
import { simulate } from "./job_ids.ts";

test.each([1, 2, 3, 4])("job IDs: seed %d passes", (seed) => void simulate(seed), 60_000);

test.each([
  ["older", 0, true],
  ["newer", 0, false],
  ["older", 1000, true],
])("job IDs: after a replacement, the %s job runs at %d ms (wrong: %p)", (name, now, isWrong) => {
  let time = 0;
  const history = new IdHistory("a", () => time);
  history.respond(history.delay({ name: "older", ifExists: "replace", dueAt: 500 }), "kept");
  history.respond(history.send({ name: "newer", ifExists: "replace" }), "kept");
  time = now;
  history.respond(history.fetch(), name);
  if (isWrong) expect(() => history.verify()).toThrow("I1");
  else history.verify();
});
