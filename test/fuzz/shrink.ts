// Minimizes a failing sequence: first removes steps, then removes bytes within them.

import type { Step } from "./run.ts";

/** Maximum number of replays. */
const triesMax = 1500;

/** Masks numbers, so that two messages about the same bug compare equal. */
function signature(message: string): string {
  return message.slice(0, 300).replace(/\d+/g, "#");
}

/** Corrects the length prefix of a single frame, in place. */
function reframed(bytes: Uint8Array): Uint8Array {
  if (bytes.length >= 4) new DataView(bytes.buffer).setInt32(0, bytes.length - 4);
  return bytes;
}

function without(bytes: Uint8Array, at: number, count: number): Uint8Array {
  const rest = new Uint8Array(bytes.length - count);
  rest.set(bytes.subarray(0, at));
  rest.set(bytes.subarray(at + count), at);
  return rest;
}

function isFrame(bytes: Uint8Array): boolean {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return bytes.length > 4 && view.getInt32(0) === bytes.length - 4;
}

export function shrink(
  steps: readonly Step[],
  message: string,
  failureOf: (steps: readonly Step[]) => string | null,
): readonly Step[] {
  const expected = signature(message);
  let tries = 0;
  const failsTheSameWay = (candidate: readonly Step[]): boolean => {
    tries += 1;
    const failure = failureOf(candidate);
    return failure !== null && signature(failure) === expected;
  };
  let minimal = steps;
  const last = steps.slice(-1);
  if (failsTheSameWay(last)) minimal = last;
  for (
    let size = Math.ceil(minimal.length / 2);
    size >= 1 && tries < triesMax;
    size = Math.floor(size / 2)
  ) {
    for (let at = 0; at < minimal.length && minimal.length > 1 && tries < triesMax;) {
      const fewer = [...minimal.slice(0, at), ...minimal.slice(at + size)];
      if (fewer.length > 0 && failsTheSameWay(fewer)) minimal = fewer;
      else at += size;
    }
  }
  for (let i = minimal.length - 1; i >= 0; i -= 1) {
    minimal = shrinkBytes(
      minimal,
      i,
      (candidate) => tries < triesMax && failsTheSameWay(candidate),
    );
  }
  return minimal;
}

/** Removes byte ranges from step `i`, if it is exactly one frame. */
function shrinkBytes(
  steps: readonly Step[],
  i: number,
  failsTheSameWay: (steps: readonly Step[]) => boolean,
): readonly Step[] {
  let minimal = steps;
  const step = steps[i];
  if (step === undefined) return minimal;
  let bytes = new Uint8Array(Buffer.concat([...step.chunks]));
  const put = (chunk: Uint8Array): readonly Step[] =>
    minimal.map((each, at) => (at === i ? { ...each, chunks: [chunk] } : each));
  if (!isFrame(bytes) || !failsTheSameWay(put(bytes))) return minimal;
  minimal = put(bytes);
  for (let size = bytes.length >> 1; size >= 1; size >>= 1) {
    for (let at = 4; at + size <= bytes.length;) {
      const fewer = new Uint8Array(reframed(without(bytes, at, size)));
      if (fewer.length > 4 && failsTheSameWay(put(fewer))) {
        bytes = fewer;
        minimal = put(bytes);
      } else at += size;
    }
  }
  return minimal;
}
