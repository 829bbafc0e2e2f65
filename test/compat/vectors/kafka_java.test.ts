// Checks the message tables against Kafka's definitions, field by field, and the codecs against
// Kafka's message classes, with random values of every message version.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { cached, needJava, needTool, run, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { extensionTag, type FieldSpec } from "../../../proto/schema.ts";
import { encodeMessage } from "../../../src/wire/codec.ts";
import {
  type AnyMessage,
  defaultOf,
  elementOf,
  isFlexible,
  isPresent,
  isNullable,
  membersOf as allMembersOf,
} from "../../../src/wire/layout.ts";
import { Writer } from "../../../src/wire/writer.ts";
import { allMessages, allVersions, valuesOf } from "../../fuzz/codec/arbitrary.ts";
import { kafkaClass, kafkaName } from "./names.ts";

const seed = 44;
const runs = 15;
const isKafkaMessage = ({ name }: AnyMessage): boolean =>
  !/^(Everything|DescribeCopysets|DescribeStorage|DescribeHealth|ShutdownNode|CheckBucket|DescribeTraffic|DescribeTopicStats|DescribeProgress|DescribeBacklog|PreviewRetention|DescribeShareProgress|DeclareQueue|UseQueue|RetryShareRecords|ListQueues|(Ex|Im)portShareState|DescribeDelays|DescribeErasures|LookUpDelayed|CancelDelayed|ListSchedules|ListDelayed|(Describe|Alter|Confirm)Jobs|\w+DeadJobs)/.test(
    name,
  );

const isExtension = ({ tag }: FieldSpec): boolean => tag !== null && tag >= extensionTag;

/** Kafka keeps the bytes of Pyralog's own tagged fields, but does not know their names. */
const membersOf = (field: FieldSpec) =>
  allMembersOf(field).filter(([, member]) => !isExtension(member));

/** For `__consumer_offsets` keys, our version is the record type; Kafka's class has version 0. */
const isKey = (message: AnyMessage): boolean => message.name.endsWith("Key");

/** Compiles the oracle and returns its directory. Cached by source hash. */
function classes(libs: string): string {
  const source = join(import.meta.dir, "KafkaCodec.java");
  const key = Bun.hash(readFileSync(source)).toString(36);
  return cached(`java-codec-${key}`, (scratch) => {
    const compiler = needTool("javac", "openjdk-25-jdk-headless");
    run(
      [
        compiler,
        ...shortRunJavaFlags.map((flag) => `-J${flag}`),
        "-cp",
        `${libs}/*`,
        "-d",
        scratch,
        source,
      ],
      scratch,
    );
    return scratch;
  });
}

class Oracle {
  readonly #child;
  #text = "";
  readonly #lines: AsyncIterator<string>;

  constructor() {
    const libs = kafkaLibs();
    const quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error";
    const classPath = `${classes(libs)}:${libs}/*`;
    this.#child = Bun.spawn(
      [needJava(), ...shortRunJavaFlags, "-Xmx256M", quiet, "-cp", classPath, "KafkaCodec"],
      {
        stdin: "pipe",
        stdout: "pipe",
        stderr: "inherit",
      },
    );
    this.#lines = this.#read();
  }

  async *#read(): AsyncGenerator<string> {
    const decoder = new TextDecoder();
    for await (const chunk of this.#child.stdout) {
      this.#text += decoder.decode(chunk, { stream: true });
      const lines = this.#text.split("\n");
      this.#text = lines.pop() ?? "";
      yield* lines;
    }
  }

  async send(line: string): Promise<string> {
    await this.#child.stdin.write(`${line}\n`);
    await this.#child.stdin.flush();
    const response = await this.#lines.next();
    if (response.done === true) throw new Error("the oracle process exited");
    if (response.value.startsWith("error"))
      throw new Error(`${response.value}: ${line.slice(0, 200)}`);
    return response.value;
  }

  async end(): Promise<void> {
    await this.#child.stdin.end();
    await this.#child.exited;
  }
}

let oracle: Oracle;
beforeAll(() => {
  oracle = new Oracle();
}, 120_000);
afterAll(() => oracle.end());

/** Converts a value to Kafka's JSON form, omitting fields that the version lacks. */
function asJson(field: FieldSpec, value: unknown, version: number, path: string): unknown {
  if (value === null) return null;
  switch (field.kind) {
    case "array":
      return (value as readonly unknown[]).map((one) =>
        asJson(elementOf(field), one, version, path),
      );
    case "struct": {
      const members: Record<string, unknown> = {};
      for (const [name, member] of membersOf(field)) {
        if (!isPresent(member, version)) continue;
        const inner = (value as Readonly<Record<string, unknown>>)[name];
        const text = asJson(member, inner, version, `${path}.${name}`);
        members[kafkaName(`${path}.${name}`)] = text;
      }
      return members;
    }
    case "records":
      return ""; // Kafka's JSON leaves record batches out; the bytes are compared
    case "bytes":
      return Buffer.from(value as Uint8Array).toString("base64");
    default:
      return value;
  }
}

/** Adds the tagged fields that Kafka's JSON omits because they have their default value. */
function withDefaults(field: FieldSpec, json: unknown, version: number, path: string): unknown {
  if (json === null || json === undefined) return json;
  if (field.kind === "array") {
    return (json as unknown[]).map((one) => withDefaults(elementOf(field), one, version, path));
  }
  if (field.kind !== "struct") return json;
  const members = { ...(json as Record<string, unknown>) };
  for (const [name, member] of membersOf(field)) {
    if (!isPresent(member, version)) continue;
    const inner = `${path}.${name}`;
    const key = kafkaName(inner);
    members[key] =
      key in members || member.tag === null
        ? withDefaults(member, members[key], version, inner)
        : asJson(member, defaultOf(member), version, inner);
  }
  return members;
}

describe("wire: Kafka's own message classes", () => {
  const writer = new Writer();
  for (const [message, version] of allVersions) {
    if (!isKafkaMessage(message)) continue;
    test(`wire: Kafka reads and writes the same bytes (${message.name} v${version})`, async () => {
      const spec = message.root.spec;
      const theirs = isKey(message) ? 0 : version;
      for (const value of await fc.sample(valuesOf(spec, version), { seed, numRuns: runs })) {
        writer.reset();
        encodeMessage(message, version, writer, value);
        const hex = writer.written().toHex();
        const response = await oracle.send(`codec ${kafkaClass(message.name)} ${theirs} ${hex}`);
        const [reencoded, json = ""] = response.split("\t");
        expect(reencoded).toBe(hex);
        const decoded: unknown = JSON.parse(Buffer.from(json, "base64").toString("utf8"));
        expect(withDefaults(spec, decoded, version, message.name)).toEqual(
          asJson(spec, value, version, message.name),
        );
      }
    });
  }
});

/** A field of Kafka's definition, as far as it is compared. */
interface KafkaField {
  readonly name: string;
  readonly type: string;
  readonly versions?: string;
  readonly nullableVersions?: string;
  readonly taggedVersions?: string;
  readonly tag?: number;
  readonly default?: string | number | boolean;
  readonly fields?: readonly KafkaField[];
}

interface KafkaMessage {
  readonly validVersions: string;
  readonly flexibleVersions: string;
  readonly latestVersionUnstable?: boolean;
  readonly fields: readonly KafkaField[];
  readonly commonStructs?: readonly (KafkaField & { fields: readonly KafkaField[] })[];
}

function range(text: string | undefined): readonly [number, number] {
  if (text === undefined || text === "none" || text === "") return [1, 0];
  const [first = "0", last] = text.split("-");
  if (first.endsWith("+")) return [Number.parseInt(first, 10), 32767];
  return [Number(first), Number(last ?? first)];
}

function isIn([first, last]: readonly [number, number], version: number): boolean {
  return first <= version && version <= last;
}

/** Returns Kafka's default for a field, or undefined if it has no comparable one. */
function kafkaDefault(field: KafkaField): unknown {
  const declared = field.default;
  if (declared === "null" || declared === "9223372036854775807") return null;
  if (field.type === "bool") return String(declared ?? false).toLowerCase() === "true";
  if (field.nullableVersions !== undefined && declared === undefined) return undefined;
  if (field.type === "string") return declared ?? "";
  return /^u?int/.test(field.type) ? Number(declared ?? 0) : undefined;
}

const lowerFirst = (name: string): string => (name[0] ?? "").toLowerCase() + name.slice(1);

/** Compares the fields of a struct in one version; Kafka's keys have a version of their own. */
function compareFields(
  ours: FieldSpec,
  theirs: readonly KafkaField[],
  of: { definition: KafkaMessage; version: number; theirVersion: number },
  path: string,
): void {
  const { definition, version, theirVersion } = of;
  const live = theirs.filter((field) =>
    isIn(range(field.versions ?? field.taggedVersions), theirVersion),
  );
  const mine = membersOf(ours).filter(([, member]) => isPresent(member, version));
  expect([path, ...mine.map(([name]) => kafkaName(`${path}.${name}`))]).toEqual([
    path,
    ...live.map((field) => lowerFirst(field.name)),
  ]);
  for (const [index, [name, member]] of mine.entries()) {
    const field = live[index];
    if (field === undefined) throw new Error("the lists differ in length");
    const inner = `${path}.${name}`;
    const array = field.type.startsWith("[]");
    const type = array ? field.type.slice(2) : field.type;
    const structured = /^[A-Z]/.test(type);
    const scalar = array ? elementOf(member) : member;
    // A default matters only for a tagged field or one that some version lacks.
    const declared = isAlwaysPresent(field, definition) ? undefined : kafkaDefault(field);
    expect({
      inner,
      array: member.kind === "array",
      kind: scalar.kind,
      nullable: isNullable(member, version),
      tag: member.tag,
      byDefault: defaultOf(member),
    }).toEqual({
      inner,
      array,
      kind: (structured ? "struct" : type) as typeof scalar.kind, // proof: compared, not used
      nullable: isIn(range(field.nullableVersions), theirVersion),
      tag: isIn(range(field.taggedVersions), theirVersion) ? (field.tag ?? null) : null,
      // Kafka declares null for these, but its generated class defaults to an empty list.
      byDefault:
        declared === undefined || field.name === "AssignmentEpochs" ? defaultOf(member) : declared,
    });
    if (!structured) continue;
    const common = definition.commonStructs?.find((each) => each.name === type);
    compareFields(scalar, field.fields ?? common?.fields ?? [], of, inner);
  }
}

function isAlwaysPresent(field: KafkaField, definition: KafkaMessage): boolean {
  const [first, last] = range(field.versions ?? field.taggedVersions);
  const [oldest, newest] = range(definition.validVersions);
  return field.taggedVersions === undefined && first <= oldest && last >= newest;
}

describe("proto: Kafka's definitions", () => {
  for (const message of allMessages) {
    if (!isKafkaMessage(message)) continue;
    test(`proto: the table matches Kafka's definition (${message.name})`, async () => {
      const text = Buffer.from(await oracle.send(`spec ${message.name}`), "base64").toString(
        "utf8",
      );
      const plain = text
        .replaceAll(/^\s*\/\/.*$/gm, "")
        .replaceAll(/:\s*9223372036854775807/g, ': "9223372036854775807"');
      const definition = JSON.parse(plain) as KafkaMessage;
      const [first, last] = range(definition.validVersions);
      if (!isKey(message)) {
        const newest = definition.latestVersionUnstable === true ? last - 1 : last;
        const response = message.name.endsWith("InitProducerIdResponse") ? last - 1 : newest;
        expect([...message.versions]).toEqual([first, response]);
      }
      for (let version = message.versions[0]; version <= message.versions[1]; version += 1) {
        const theirs = isKey(message) ? 0 : version;
        const flexible = isIn(range(definition.flexibleVersions), theirs);
        expect([version, isFlexible(message, version)]).toEqual([version, flexible]);
        const of = { definition, version, theirVersion: theirs };
        compareFields(message.root.spec, definition.fields, of, message.name);
      }
    });
  }
});
