// Bans nonstandard words for concepts that Kafka or the literature already names. The list has only
// words with no ordinary technical use here; reviewers catch the rest.

/** Each entry is a pattern over lowercase words, and the term to use instead. */
const banned: readonly (readonly [pattern: string, replacement: string])[] = [
  ["refusals?", "rejection"],
  ["judg(e|es|ed|ing|e?ments?)", "validate or check"],
  ["sidecars?", "producer snapshot"],
  ["gatherings?", "reassignment"],
  ["founding|founders?", "bootstrap or initial voter"],
  ["settlers?", "maintenance thread"],
  ["flaw(s|ed|less)?", "validation error"],
  ["(un)?damag(e|ed|ing)", "corruption"],
  ["doors?", "listener or entry file"],
  ["rooms", "modules"],
  ["laws?", "rule or invariant"],
  ["patience|(im)?patient", "timeout"],
  ["appetite", "send budget"],
  ["quarrels?", "incompatibility"],
  ["nonsense|rubbish", "malformed"],
  ["mend(s|ed|ing)?", "repair or fix"],
  ["strikes?|struck|befalls?", "fault"],
  ["told", "sent, reported or logged"],
  ["whoever|nobody|somebody|everybody|anybody", "the name of the actor"],
  ["signs? of life", "heartbeat"],
  ["(leader of|leads) the metadata", "controller"],
  ["slowest in a hundred", "p99"],
  ["on (its|their) way", "in flight"],
  ["behaviours?|colours?|licences?|neighbours?", "American spelling"],
];

const rules = banned.map(([pattern, replacement]) => ({
  pattern: new RegExp(`\\b(${pattern})\\b`),
  replacement,
}));

/** Splits camelCase, snake_case and kebab-case, so identifiers are checked like prose. */
function toWords(text: string): string {
  return text.replace(/(?<=[a-z0-9])(?=[A-Z])|[_-]/g, " ").toLowerCase();
}

/** Returns the banned words in a file. The path itself is reported as line 0. */
export function checkVocabulary(path: string, text: string): readonly string[] {
  const words = toWords(`${path}\n${text}`);
  return rules
    .filter(({ pattern }) => pattern.test(words))
    .flatMap(({ pattern, replacement }) =>
      words.split("\n").flatMap((line, index) => {
        const match = pattern.exec(line);
        return match === null ? [] : [`${path}:${index}: '${match[0]}': use ${replacement}`];
      }),
    );
}
