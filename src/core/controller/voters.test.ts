import { expect, test } from "bun:test";
import { memberId } from "../../base/ids.ts";
import { betterMembers } from "./voters.ts";

/** "ABc d!" = voters A and B, learner c, learner d; `-` behind a letter: silent, `!`: gone for long. */
function after(cluster: string): string | null {
  const found = [...cluster.matchAll(/([A-Za-z])([-!]?)/g)];
  const nodes = found.map(([, letter = "", mark]) => ({
    member: memberId(letter.toLowerCase()),
    lives: mark === "",
    isGone: mark === "!",
  }));
  const of = (isVoter: boolean) =>
    found
      .filter(([, letter = ""]) => (letter === letter.toUpperCase()) === isVoter)
      .map(([, letter = ""]) => memberId(letter.toLowerCase()));
  const next = betterMembers({ voters: of(true), learners: of(false) }, nodes);
  if (next === null) return null;
  return [...next.voters.map((each) => each.toUpperCase()), ...next.learners].sort().join("");
}

const cases: readonly (readonly [string, string | null, string])[] = [
  ["A", null, "one node votes alone"],
  ["Ab", null, "two nodes are no better than one"],
  ["Abc", "ABC", "from three nodes on three vote"],
  ["Abc-", null, "whoever is silent is not counted on"],
  ["ABc", "ABC", "a voter that was removed is made good"],
  ["ABCd", null, "the fourth learns"],
  ["ABCde", "ABCDE", "from five nodes on five vote"],
  ["ABCde-", null, "and never four"],
  ["ABC-d", null, "a short absence changes nothing"],
  ["ABC!d", "ABDc", "a long one gives the vote to another node"],
  ["ABC!d-", null, "but not to one that is silent"],
  ["ABCDE!f", "ABCDFe", "one for one"],
  ["ABC!D!E!fg", "ABEFGcd", "as many as there are"],
];

for (const [cluster, expected, words] of cases)
  test(`node: ${words} (${cluster})`, () => {
    expect(after(cluster)).toBe(expected?.split("").sort().join("") ?? null);
  });
