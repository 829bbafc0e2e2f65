// Bun signs the executable that it builds for Apple silicon. In the one for Intel Macs it leaves its own
// signature, which no longer matches. macOS needs no signature there, so this removes it.
// Source: <mach-o/loader.h>.

import { readFileSync, writeFileSync } from "node:fs";

const header = { size: 32, cpu: 4, commandCount: 16, commandsSize: 20 };
const magic = 0xfeedfacf;
const intel = 0x1000007;
const segmentCommand = 0x19;
const signatureCommand = 0x1d;

/** The position of each load command of a Mach-O file. */
function commandsOf(file: Buffer): readonly number[] {
  const positions: number[] = [];
  const count = file.readUInt32LE(header.commandCount);
  for (let at = header.size; positions.length < count; at += file.readUInt32LE(at + 4))
    positions.push(at);
  return positions;
}

/** Returns null if the Mach-O file has no signature. */
export function findSignature(file: Buffer) {
  const command = commandsOf(file).find((at) => file.readUInt32LE(at) === signatureCommand);
  if (command === undefined) return null;
  return { command, start: file.readUInt32LE(command + 8), size: file.readUInt32LE(command + 12) };
}

/** Does what `codesign --remove-signature` does, to an executable for an Intel Mac. */
export function removeIntelSignature(path: string): void {
  const file = readFileSync(path);
  if (file.readUInt32LE(0) !== magic || file.readUInt32LE(header.cpu) !== intel) return;
  const signature = findSignature(file);
  if (signature === null) return;
  const { command, start, size } = signature;
  const commands = commandsOf(file);
  const segment = commands.findLast((at) => file.readUInt32LE(at) === segmentCommand);
  if (segment === undefined || command !== commands.at(-1) || start + size !== file.length)
    throw new Error(`the signature is not the last part of ${path}`);
  const commandSize = file.readUInt32LE(command + 4);
  file.fill(0, command, command + commandSize);
  file.writeUInt32LE(commands.length - 1, header.commandCount);
  file.writeUInt32LE(file.readUInt32LE(header.commandsSize) - commandSize, header.commandsSize);
  // The last segment, __LINKEDIT, contains the signature.
  const fileSize = segment + 48;
  file.writeBigUInt64LE(file.readBigUInt64LE(fileSize) - BigInt(size), fileSize);
  writeFileSync(path, file.subarray(0, start));
}
