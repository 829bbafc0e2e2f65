// Bounds log lines by the bytes that are written, in which one character can take six.

type Fields = Readonly<Record<string, string | number>>;

/** PIPE_BUF. Processes that share a pipe would mix the lines of longer writes. */
export const atomicWriteBytes = 4096;
/** Leaves room for the time, level, node and event. */
const fieldsBytesMax = atomicWriteBytes - 200;

/** The size of a string in a line, without its quotes. */
export function loggedBytesOf(text: string): number {
  return Buffer.byteLength(JSON.stringify(text)) - 2;
}

/** Returns a prefix that takes at most `bytesMax` in a line, and does not split a surrogate pair. */
export function prefixWithin(text: string, bytesMax: number): string {
  let end = Math.min(text.length, bytesMax);
  for (;;) {
    if (end > 0 && (text.codePointAt(end - 1) ?? 0) > 0xffff) end -= 1;
    const bytes = loggedBytesOf(text.slice(0, end));
    if (bytes <= bytesMax) return text.slice(0, end);
    end = Math.floor((end * bytesMax) / bytes);
  }
}

/** Truncates the longest strings, so that the line can be written atomically. */
export function fitLine(fields: Fields): Fields {
  const fitted = { ...fields };
  const strings: { name: string; text: string; bytes: number }[] = [];
  for (const [name, value] of Object.entries(fields)) {
    if (typeof value !== "string") continue;
    const text = value.slice(0, atomicWriteBytes);
    strings.push({ name, text, bytes: loggedBytesOf(text) });
    fitted[name] = "";
  }
  let room = Math.max(0, fieldsBytesMax - Buffer.byteLength(JSON.stringify(fitted)));
  for (const [i, { name, text, bytes }] of strings.sort((a, b) => a.bytes - b.bytes).entries()) {
    const share = Math.floor(room / (strings.length - i));
    fitted[name] = bytes <= share ? text : prefixWithin(text, share);
    room -= Math.min(bytes, share);
  }
  return fitted;
}
