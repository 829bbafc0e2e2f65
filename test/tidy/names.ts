// The violation of exported names: somebody uses them. What is named once in the whole tree is named where
// it is declared.

const word = /[\w$]+/g;
const exported =
  /^export (?:async |abstract )?(?:const|let|function\*?|class|interface|type) ([\w$]+)/gm;

/** `texts`: the code of all modules, tests and tools, by path. */
export function unusedLaws(texts: ReadonlyMap<string, string>): readonly string[] {
  const counts = new Map<string, number>();
  for (const text of texts.values())
    for (const [name] of text.matchAll(word)) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...texts].flatMap(([path, text]) =>
    [...text.matchAll(exported)]
      .map(([, name = ""]) => name)
      .filter((name) => counts.get(name) === 1)
      .map((name) => `${path}: nobody uses '${name}': delete it`),
  );
}
