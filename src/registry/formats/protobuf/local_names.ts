// The Protobuf library stores a field in a plain object under its name, and merges into whatever it finds
// there. With a name such as `hasOwnProperty`, that is a built-in function, which all users' tasks share.

import type { DescField, DescFile, DescOneof } from "@bufbuild/protobuf";
import { nestedTypes } from "@bufbuild/protobuf/reflect";

// A schema can redefine a well-known type, and so make the library treat any value as a message.
for (const { prototype } of [Object, Function, Array, String, Number, Boolean, BigInt, Uint8Array])
  for (let each: unknown = prototype; each !== null; each = Object.getPrototypeOf(each))
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(each)))
      if (name !== "constructor" && typeof value === "function") Object.freeze(value);

/**
 * Gives each field and oneof a property that is neither inherited nor shared, as `a_b` and `aB` would
 * be. Call it before the first use of the file. Throws for an extension, which cannot be renamed.
 */
export function separateLocalNames(file: DescFile): void {
  for (const type of nestedTypes(file)) {
    if (type.kind === "extension" && type.typeName in Object.prototype)
      throw new Error(`an extension without a package must not be named ${type.typeName}`);
    if (type.kind !== "message") continue;
    const taken = new Set<string>();
    const members: (DescField | DescOneof)[] = [...type.fields, ...type.oneofs];
    for (const [i, member] of members.entries()) {
      if (member.localName in Object.prototype || taken.has(member.localName))
        Object.assign(member, { localName: `$${i}` });
      taken.add(member.localName);
    }
  }
}
