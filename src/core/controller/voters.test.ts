import { expect, test } from "bun:test";
import { memberId } from "../../base/ids.ts";
import { chooseMembers } from "./voters.ts";

/** Uppercase letters are voters, lowercase are learners. `-` is offline, `!` is long offline. */
function nextMembers(cluster: string): string | null {
  const found = [...cluster.matchAll(/([A-Za-z])([-!]?)/g)];
  const nodes = found.map(([, letter = "", mark]) => ({
    member: memberId(letter.toLowerCase()),
    isAlive: mark === "",
    isGone: mark === "!",
  }));
  const of = (isVoter: boolean) =>
    found
      .filter(([, letter = ""]) => (letter === letter.toUpperCase()) === isVoter)
      .map(([, letter = ""]) => memberId(letter.toLowerCase()));
  const next = chooseMembers({ voters: of(true), learners: of(false) }, nodes);
  if (next === null) return null;
  return [...next.voters.map((each) => each.toUpperCase()), ...next.learners].sort().join("");
}

const cases: readonly (readonly [string, string | null, string])[] = [
  ["A", null, "a single node is the only voter"],
  ["Ab", null, "two nodes have one voter"],
  ["Abc", "ABC", "three nodes have three voters"],
  ["Abc-", null, "an offline learner is not promoted"],
  ["ABc", "ABC", "a removed voter is replaced"],
  ["ABCd", null, "the fourth node is a learner"],
  ["ABCde", "ABCDE", "five nodes have five voters"],
  ["ABCde-", null, "there are never four voters"],
  ["ABC-d", null, "a short outage changes nothing"],
  ["ABC!d", "ABDc", "a long outage replaces the voter"],
  ["ABC!d-", null, "an offline learner does not replace a voter"],
  ["ABCDE!f", "ABCDFe", "one learner replaces one voter"],
  ["ABC!D!E!fg", "ABEFGcd", "as many voters are replaced as there are learners"],
];

for (const [cluster, expected, title] of cases)
  test(`voters: ${title} (${cluster})`, () => {
    expect(nextMembers(cluster)).toBe(expected?.split("").sort().join("") ?? null);
  });
