// A hit file has one byte for each probe of a source file. Every process and Worker maps it into
// memory, so there is nothing to flush or merge, and SIGKILL loses nothing.

const browserPrefix = "coverage-hits ";

/**
 * Returns one line of code that declares `$hits`. With `mainPattern`, a process records hits only
 * if the path of its entry point matches. A browser logs its hits for `recordBrowserHits`.
 */
export function declareHits(hitFile: string, mainPattern: RegExp | null): string {
  const path = JSON.stringify(hitFile);
  const inBun = `${mainPattern ?? /^/}.test(Bun.main) ? Bun.mmap(${path}) : Bun.mmap(${path}).slice()`;
  const inBrowser = `new Proxy({ unsent: [] }, {
    set(hits, index) {
      const send = () => console.debug("${browserPrefix}" + JSON.stringify([${path}, hits.unsent.splice(0)]));
      if (hits.unsent.push(Number(index)) === 1) queueMicrotask(send);
      return (hits[index] = true);
    },
  })`;
  return `const $hits = typeof Bun === "undefined" ? ${inBrowser.replaceAll("\n", "")} : ${inBun};`;
}

/** Records the hits in a browser's console message. Ignores any other message. */
export function recordBrowserHits(message: string): void {
  if (!message.startsWith(browserPrefix)) return;
  const [hitFile, indexes] = JSON.parse(message.slice(browserPrefix.length)) as [string, number[]];
  const hits = Bun.mmap(hitFile);
  for (const index of indexes) hits[index] = 1;
}
