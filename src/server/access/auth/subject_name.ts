// Formats a certificate's subject as Kafka does, with Java 25's `X500Principal.getName()`. That is
// RFC 2253, whose nine keywords are the only ones. Any other attribute appears as its OID and its
// encoded value, so the text that OpenSSL makes of a subject is not enough.
//
// The certificate has passed the TLS handshake, so its DER is well formed. This runs inside the
// handshake's callback, which cannot wait for an ASN.1 library to load.

import { isUtf8 } from "node:buffer";
import { elementAt } from "../../../base/arrays.ts";

const keywords: ReadonlyMap<string, string> = new Map([
  ["2.5.4.3", "CN"],
  ["2.5.4.6", "C"],
  ["2.5.4.7", "L"],
  ["2.5.4.8", "ST"],
  ["2.5.4.9", "STREET"],
  ["2.5.4.10", "O"],
  ["2.5.4.11", "OU"],
  ["0.9.2342.19200300.100.1.1", "UID"],
  ["0.9.2342.19200300.100.1.25", "DC"],
]);

const Tag = { version: 0xa0, teletexString: 0x14, bmpString: 0x1e } as const;
/** UTF8String, PrintableString, TeletexString, IA5String, GeneralString and BMPString. */
const stringTags: readonly number[] = [0x0c, 0x13, Tag.teletexString, 0x16, 0x1b, Tag.bmpString];

/** Source: X.690, section 8.1. */
interface Element {
  readonly tag: number;
  readonly encoded: Buffer;
  readonly content: Buffer;
}

function elementsOf(der: Buffer): Element[] {
  const elements: Element[] = [];
  for (let at = 0; at < der.length;) {
    const first = der.readUInt8(at + 1);
    const lengthSize = first < 0x80 ? 0 : first - 0x80;
    const start = at + 2 + lengthSize;
    const end = start + (lengthSize === 0 ? first : der.readUIntBE(at + 2, lengthSize));
    const tag = der.readUInt8(at);
    elements.push({ tag, encoded: der.subarray(at, end), content: der.subarray(start, end) });
    at = end;
  }
  return elements;
}

function childrenOf({ content }: Element): Element[] {
  return elementsOf(content);
}

/** Source: X.690, section 8.19. */
function oidOf({ content }: Element): string {
  const arcs: bigint[] = [];
  let arc = 0n;
  for (const byte of content) {
    arc = 128n * arc + BigInt(byte & 0x7f);
    if (byte >= 0x80) continue;
    const root = arc < 80n ? arc / 40n : 2n;
    arcs.push(...(arcs.length === 0 ? [root, arc - 40n * root] : [arc]));
    arc = 0n;
  }
  return arcs.join(".");
}

function escapeValue(text: string): string {
  return text
    .replace(/[,=+<>#;"\\]/g, "\\$&")
    .replaceAll("\0", "\\00")
    .replace(/^[ \r]+|[ \r]+$/g, (spaces) => spaces.replace(/[ \r]/g, "\\$&"));
}

/** Java 17 reads every type of string as UTF-8, and so gives "Müller" and "Möller" one name in some. */
function java17Text({ content }: Element): string {
  return content.toString();
}

/** Unlike Java, it also keeps the bytes of a malformed string apart. */
function losslessText({ tag, content }: Element): string {
  if (tag === Tag.bmpString) return Buffer.from(content).swap16().toString("utf16le");
  return content.toString(tag !== Tag.teletexString && isUtf8(content) ? "utf8" : "latin1");
}

function formatAttribute(attribute: Element, textOf: (value: Element) => string): string {
  const parts = childrenOf(attribute);
  const oid = oidOf(elementAt(parts, 0));
  const value = elementAt(parts, 1);
  const keyword = keywords.get(oid);
  return keyword !== undefined && stringTags.includes(value.tag)
    ? `${keyword}=${escapeValue(textOf(value))}`
    : `${keyword ?? oid}=#${value.encoded.toString("hex")}`;
}

/**
 * Returns the subject of a DER certificate, or "" if it has none. The ACLs of a Kafka that runs on Java
 * 17 have `java17Name`. Source: RFC 5280, section 4.1.
 */
export function subjectNamesOf(certificate: Buffer): { name: string; java17Name: string } {
  const signed = elementAt(childrenOf(elementAt(elementsOf(certificate), 0)), 0);
  const fields = childrenOf(signed).filter(({ tag }) => tag !== Tag.version);
  // The serial number, the algorithm, the issuer and the validity come first.
  const sets = childrenOf(elementAt(fields, 4)).map(childrenOf).reverse();
  const format = (textOf: (value: Element) => string): string =>
    sets.map((set) => set.map((each) => formatAttribute(each, textOf)).join("+")).join();
  return { name: format(losslessText), java17Name: format(java17Text) };
}
