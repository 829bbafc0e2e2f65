// Generates request bodies with records. Most are valid, and the rest are one mistake away from it.

import { Packr } from "msgpackr/index-no-eval";
import type { SimRandom } from "../../sim/random.ts";

const strings = [
  ...['""', '"a"', '"user-17"', '"é漢😀"', '"{\\"a\\":1}"', '"12"', '"null"', '" true "'],
  ...['"\\n\\t\\b\\f\\r\\/\\\\"', '"\\u0000"', '"\\u00e9\\ud83d\\ude00"', '"\\ufeffa"', '"\u2028"'],
  ...[31, 63, 64, 9000].map((length) => `"${"x".repeat(length)}"`),
  ...[11, 64, 300].map((count) => `"${"\\u0001".repeat(count)}"`),
];
const scalars = [
  ...[
    "0",
    "-0",
    "17",
    "-1.50",
    "1e3",
    "1E-400",
    "1e400",
    "9007199254740993",
    "0.1234567890123456789",
  ],
  ...["true", "false", "null"],
];
const invalid = [
  '"\\ud800"',
  '"\\x"',
  '"\n"',
  "01",
  "1.",
  "-",
  "+1",
  "nul",
  "[1,]",
  "{1:2}",
  "'a'",
  "",
];
const base64s = ['""', '"AP8="', '"AP8"', '"YQ=="', '"e30="', '"\\/w=="', '"IGEK"', '"77u/e30="'];
const otherBase64s = ['"_w=="', '"Y"', '"YQ="', '"Y Q=="', '"YR=="', '"YQ==YQ=="', '"="'];
/** All are before 2020, unlike the times that a node assigns. */
const times = [
  ...[
    "0",
    "-1",
    "1500000000000",
    "1.5e12",
    '"2017-07-14T02:40:00Z"',
    '"2016-02-29t02:40:00.1239z"',
  ],
  ...['"2017-07-14T02:40:00.120Z"', '"2017-07-14T02:40:00+05:30"', '"1970-01-01T00:00:00.000Z"'],
];
const otherTimes = [
  ...[
    "-2",
    "0.5",
    "1e16",
    '"2017-02-29T00:00:00.000Z"',
    '"1969-12-31T23:59:59.000Z"',
    '"2017-07-14"',
  ],
  ...['"2017-07-14T25:00:00.000Z"', '"2017-07-14T02:60:00.000Z"', '"2017-13-14T02:40:61.000Z"'],
];

export class RecordBodies {
  readonly #random: SimRandom;

  constructor(random: SimRandom) {
    this.#random = random;
  }

  json(): Buffer {
    const extra = this.#some(30, "next", () => '"0:1"');
    const list = () => this.#object([["records", this.#array(() => this.#record())], ...extra]);
    return this.#bytes(this.#random.chance(400) ? this.#record() : list());
  }

  ndjson(): Buffer {
    const line = () =>
      this.#record().replaceAll("\n", " ") + this.#random.pick(["\n", "\r\n", "\n\n"]);
    return this.#bytes(
      this.#times(line).join("") + (this.#random.chance(200) ? this.#record() : ""),
    );
  }

  restProxy(isBinary: boolean): Buffer {
    const part = () => (isBinary ? this.#base64() : this.#value(0));
    const record = () =>
      this.#object([
        ...this.#some(500, "key", part),
        ...this.#some(900, "value", part),
        ...this.#some(100, "partition", () => this.#usually(["0"], scalars)),
      ]);
    return this.#bytes(this.#object([["records", this.#array(record)]]));
  }

  msgpack(): Buffer {
    const random = this.#random;
    const bytes = () => Buffer.from(random.pick([...strings, ...scalars, "\xff\x00"]), "latin1");
    const part = () => random.pick<() => unknown>([bytes, bytes, () => "é", () => null])();
    const records = this.#times(() => ({
      ...(random.chance(500) && { key: part() }),
      ...(random.chance(970) && { value: random.chance(30) ? { a: 1 } : part() }),
      ...(random.chance(300) && { headers: this.#times(() => ({ key: "h", value: part() })) }),
      ...(random.chance(300) && {
        timestamp: random.pick([0, -1, 2 ** 40, "2017-07-14T02:40:00Z"]),
      }),
    }));
    return new Packr({ useRecords: false }).pack(random.chance(300) ? records[0] : { records });
  }

  #record(): string {
    const part = (name: string, perMille: number) =>
      this.#random.chance(200)
        ? this.#some(perMille, `${name}Base64`, () => this.#base64())
        : this.#some(perMille, name, () => this.#value(0));
    const headerKey = () =>
      this.#some(990, this.#random.pick(["key", "name"]), () => this.#usually(strings, scalars));
    const header = () =>
      this.#object([
        ...headerKey(),
        ...(this.#random.chance(200)
          ? this.#some(1000, "valueBase64", () => this.#base64())
          : this.#some(980, "value", () => this.#usually([...strings, "null"], scalars))),
      ]);
    return this.#object([
      ...part("key", 500),
      ...part("value", 990),
      ...this.#some(200, "headers", () => this.#array(header)),
      ...this.#some(200, "timestamp", () => this.#usually(times, otherTimes)),
      ...this.#some(100, "partition", () =>
        this.#usually(["0", "0.0", "null"], ["-1", '"0"', "9"]),
      ),
      ...this.#some(50, "offset", () => this.#usually(["17"], scalars)),
      ...this.#some(50, "topic", () => this.#usually(strings, scalars)),
    ]);
  }

  #value(depth: number): string {
    const inner = () => this.#value(depth + 1);
    const kind = this.#random.below(depth > 2 ? 2 : 4);
    if (kind < 2) return this.#usually(kind === 0 ? strings : scalars, invalid, 5);
    if (kind === 2) return this.#array(inner);
    return this.#object(this.#times(() => [this.#random.pick(["a", "value", "é"]), inner()]));
  }

  #base64(): string {
    return this.#usually(base64s, [...otherBase64s, ...scalars]);
  }

  /** Shuffles the fields, and sometimes adds a duplicate or a foreign one. */
  #object(fields: readonly (readonly [string, string])[]): string {
    const random = this.#random;
    const name = random.pick([
      "key",
      "value",
      "valueBase64",
      "headers",
      "records",
      "next",
      "vaule",
      "__proto__",
    ]);
    const all = [...fields, ...this.#some(20, name, () => random.pick(["null", '"YQ=="', "[]"]))];
    const texts = random.sample(all, all.length).map(([key, value]) => {
      const spelled = random.chance(20) ? key.replace("e", "\\u0065") : key;
      return `${this.#space()}"${spelled}"${this.#space()}:${this.#space()}${value}${this.#space()}`;
    });
    return `{${texts.join(",")}}`;
  }

  #array(element: () => string): string {
    return `[${this.#times(() => this.#space() + element() + this.#space()).join(",")}]`;
  }

  #times<T>(element: () => T): T[] {
    return Array.from({ length: this.#random.chance(20) ? 0 : 1 + this.#random.below(3) }, element);
  }

  #some(perMille: number, name: string, value: () => string): (readonly [string, string])[] {
    return this.#random.chance(perMille) ? [[name, value()]] : [];
  }

  #usually(usual: readonly string[], rare: readonly string[], rarePerMille = 80): string {
    return this.#random.pick(this.#random.chance(rarePerMille) ? rare : usual);
  }

  #space(): string {
    return this.#random.chance(50) ? this.#random.pick([" ", "\n", "\t\r "]) : "";
  }

  /** Sometimes changes one byte, or cuts the text short. */
  #bytes(text: string): Buffer {
    const random = this.#random;
    const bytes = Buffer.from(text);
    const at = random.below(bytes.length + 1);
    if (random.chance(80)) bytes[at] = random.pick([0, 0xff, 0xc3, ...Buffer.from('"\\,:{}[] ')]);
    return random.chance(20) ? bytes.subarray(0, at) : bytes;
  }
}
