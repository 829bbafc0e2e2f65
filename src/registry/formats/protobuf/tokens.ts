// Reads the tokens of a .proto file. Source: the Protobuf language specification.

import { decodeByteString, parseInteger, unescapeString } from "./literals.ts";

/** A word, a number, or any other character. */
const tokenPattern = /[a-z_]\w*|0x[\da-f]+|(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?f?|\S/giy;
const spacePattern = /\s*/y;

export class Tokens {
  /** The first violation that protoc rejects, but that leaves the encoding of records clear. */
  defect: string | null = null;
  readonly #text: string;
  #position = 0;
  /** Empty at the end of the file. A string includes its quotes. */
  #token = "";

  constructor(text: string) {
    this.#text = text;
    this.next();
  }

  /** With `isSecond`, returns the token after the next one. */
  peek(isSecond = false): string {
    if (!isSecond) return this.#token;
    const position = this.#position;
    const token = this.next();
    const second = this.#token;
    [this.#position, this.#token] = [position, token];
    return second;
  }

  next(): string {
    const token = this.#token;
    const text = this.#text;
    const start = this.#skipComments();
    tokenPattern.lastIndex = start;
    const [first = ""] = tokenPattern.exec(text) ?? [];
    this.#position = start + first.length;
    if (first === '"' || first === "'") {
      for (
        ;
        text[this.#position] !== first;
        this.#position += text[this.#position] === "\\" ? 2 : 1
      )
        if (this.#position >= text.length) throw this.error("a string has no end");
      this.#position += 1;
    }
    this.#token = text.slice(start, this.#position);
    return token;
  }

  #skipComments(): number {
    const text = this.#text;
    for (let at = this.#position; ;) {
      spacePattern.lastIndex = at;
      at += spacePattern.exec(text)?.[0].length ?? 0;
      if (!text.startsWith("//", at) && !text.startsWith("/*", at)) return at;
      const terminator = text[at + 1] === "/" ? "\n" : "*/";
      const end = text.indexOf(terminator, at + 2);
      if (end < 0 && terminator === "*/") throw this.error("a comment has no end");
      at = end < 0 ? text.length : end + terminator.length;
    }
  }

  error(message: string): Error {
    return new Error(`line ${this.#text.slice(0, this.#position).split("\n").length}: ${message}`);
  }

  unexpected(expected: string): Error {
    return this.error(`expected ${expected}, but found ${this.#token || "the end of the file"}`);
  }

  report(defect: string): void {
    this.defect ??= this.error(defect).message;
  }

  /** Consumes the next token if it is `token`. */
  take(token: string): boolean {
    return this.#token === token && this.next() === token;
  }

  expect(token: string): void {
    if (!this.take(token)) throw this.unexpected(token);
  }

  /** Reads a comma-separated list of at least one element. */
  list<T>(read: () => T): T[] {
    const elements = [read()];
    while (this.take(",")) elements.push(read());
    return elements;
  }

  isWord(): boolean {
    return /^[a-z_]/i.test(this.#token);
  }

  isString(): boolean {
    return /^["']/.test(this.#token);
  }

  word(): string {
    if (!this.isWord()) throw this.unexpected("a name");
    return this.next();
  }

  /** Reads words joined by dots, with an optional leading dot. */
  name(): string {
    let name = (this.take(".") ? "." : "") + this.word();
    while (this.take(".")) name += `.${this.word()}`;
    return name;
  }

  /** Reads a number or a name, with its sign. */
  constant(): string {
    const sign = this.take("-") ? "-" : "";
    return sign + (/^\.?\d/.test(this.#token) ? this.next() : this.name());
  }

  int32(): number {
    const text = this.constant();
    const value = parseInteger(text);
    if (value !== null && BigInt.asIntN(32, value) === value) return Number(value);
    throw this.error(`${text} is not a 32-bit integer`);
  }

  /** Reads adjacent string literals as one byte string. */
  bytes(): string {
    if (!this.isString()) throw this.unexpected("a string");
    const report = (escape: string) => this.report(`${escape} is not an escape sequence`);
    let bytes = "";
    while (this.isString()) bytes += unescapeString(this.next().slice(1, -1), report);
    return bytes;
  }

  text(): string {
    const bytes = this.bytes();
    if (decodeByteString(bytes) === null) this.report("a string is not valid UTF-8");
    return Buffer.from(bytes, "latin1").toString();
  }
}
