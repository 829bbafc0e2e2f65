// The last errors of the jobs in one partition's backoffs. In an outage, thousands of jobs have the same
// error, so each text is kept once. If many differ, later ones are shortened, and then left out.

import { abbreviate, copyOf } from "../../../text/abbreviate.ts";

const textCharsMax = 300;
const shortTextCharsMax = 32;
/** What the objects of a text count as. */
const overheadChars = 48;
const charsMax = 1024 * 1024;

export class FailureTexts {
  chars = 0;
  readonly #texts = new Map<string, { readonly text: string; userCount: number }>();

  /** Returns the text to keep, which must be passed to `release` later. */
  hold(failure: string): string {
    const full = abbreviate(failure, textCharsMax);
    const isLong = this.chars < charsMax / 2 || this.#texts.has(full);
    const text = isLong ? full : abbreviate(failure, shortTextCharsMax);
    if (this.chars >= charsMax && !this.#texts.has(text)) return "";
    const known = this.#texts.get(text) ?? { text: copyOf(text), userCount: 0 };
    if (known.userCount++ === 0) this.chars += text.length + overheadChars;
    this.#texts.set(known.text, known);
    return known.text;
  }

  release(text: string): void {
    const known = this.#texts.get(text);
    if (known === undefined || --known.userCount > 0) return;
    this.#texts.delete(text);
    this.chars -= text.length + overheadChars;
  }
}
