import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { type MemberId, memberId, nodeId } from "../../base/ids.ts";
import { chooseMembers } from "./voters.ts";

/**
 * Uppercase letters are voters, lowercase are learners. `-` is offline, `!` is long offline, and `?` is
 * declared lost but sends heartbeats.
 */
function nextMembers(cluster: string): string | null {
  const found = [...cluster.matchAll(/([A-Za-z])([-!?]?)/g)];
  const nodes = found.map(([, letter = "", mark], i) => ({
    member: memberId(letter.toLowerCase()),
    rack: null,
    machine: nodeId(i),
    isAlive: mark === "" || mark === "?",
    isGone: mark === "!" || mark === "?",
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
  ["ABC?d?", null, "a lost learner does not replace a voter, only to be replaced itself"],
  ["ABCDE!f", "ABCDFe", "one learner replaces one voter"],
  ["ABC!D!E!fg", "ABCFGde", "as many voters are replaced as there are learners"],
];

for (const [cluster, expected, title] of cases)
  test(`voters: ${title} (${cluster})`, () => {
    expect(nextMembers(cluster)).toBe(expected?.split("").sort().join("") ?? null);
  });

/** Returns the voters after one change, which must be the last. The first node is the controller. */
function settle(layout: string, voters: MemberId[], gone = ""): MemberId[] {
  const nodes = Array.from(layout, (rack, i) => ({
    member: memberId(`${rack}${i}`),
    rack: rack === "-" ? null : rack,
    machine: nodeId(i),
    isAlive: rack !== gone,
    isGone: rack === gone,
  }));
  const learners = nodes.map(({ member }) => member).filter((member) => !voters.includes(member));
  const next = chooseMembers({ voters, learners }, nodes);
  if (next === null) return voters;
  expect(chooseMembers(next, nodes)).toBeNull();
  return [...next.voters];
}

const firstVoters = (layout: string): MemberId[] =>
  Array.from(layout.slice(0, layout.length >= 5 ? 5 : 3), (rack, i) => memberId(`${rack}${i}`));
const racksOf = (voters: readonly MemberId[]): string =>
  voters
    .map((voter) => voter.charAt(0))
    .sort()
    .join("");

test.each([
  ["aaabbcc", "aabbc", "aaabb"],
  ["aabc", "abc", "aab"],
  ["aaaabc", "abc", "aaaab"],
  ["aaaaabcde", "abcde", "aabde"],
  ["aaabbc--", "-aabc", "-aabb"],
])("voters: follow the racks that are alive (%s)", (layout, expected, withoutC) => {
  const spread = settle(layout, firstVoters(layout));
  expect(racksOf(spread)).toBe(expected);
  const during = settle(layout, spread, "c");
  expect(racksOf(during)).toBe(withoutC);
  expect(racksOf(settle(layout, during))).toContain("c");
});

test("voters: a majority survives the loss of any of three or more racks", async () => {
  const layouts = fc.string({
    unit: fc.constantFrom(..."aaabbcd-".split("")),
    minLength: 3,
    maxLength: 12,
  });
  await fc.assert(
    fc.property(layouts, (layout) => {
      const voters = settle(layout, firstVoters(layout));
      const racks = racksOf(voters);
      expect(voters[0]).toBe(firstVoters(layout)[0]);
      expect(new Set(racks).size).toBe(Math.min(voters.length, new Set(layout).size));
      if (new Set(layout).size < 3) return;
      for (const rack of racks)
        expect(racks.replaceAll(rack, "").length).toBeGreaterThan(voters.length / 2);
    }),
    { numRuns: 500 },
  );
});

test("voters: their number follows the machines, and no two share one if there are three", async () => {
  const layouts = fc.string({ unit: fc.constantFrom(..."aaabbcdef".split("")), minLength: 3 });
  await fc.assert(
    fc.property(layouts, (layout) => {
      const nodes = Array.from(layout, (letter, i) => ({
        member: memberId(letter + String(i)),
        rack: null,
        isAlive: true,
        isGone: false,
        machine: nodeId(layout.indexOf(letter)),
      }));
      const machines = new Set(layout).size;
      const [first, ...learners] = nodes.map(({ member }) => member);
      const grown = chooseMembers({ voters: first ? [first] : [], learners }, nodes);
      expect(grown?.voters.length ?? 1).toBe([1, 1, 3, 3, 5, 5][machines - 1] ?? 0);
      if (machines < 3) return;
      const voters = firstVoters(layout);
      const others = learners.filter((member) => !voters.includes(member));
      const spread = chooseMembers({ voters, learners: others }, nodes)?.voters ?? voters;
      expect(new Set(racksOf(spread)).size).toBe(spread.length);
    }),
  );
});
