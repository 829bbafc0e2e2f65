// Runs buf, whose compiler and breaking-change rules are the oracles for Protobuf.

import { expect } from "bun:test";
import { join } from "node:path";
import { createFileRegistry, fromBinary, toJson } from "@bufbuild/protobuf";
import {
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FileDescriptorSetSchema,
} from "@bufbuild/protobuf/wkt";
import { root } from "../../harness/tools/tools.ts";

export function buf(cwd: string, ...args: string[]): Buffer {
  const program = join(root, "node_modules/@bufbuild/buf/bin/buf");
  const { stdout, stderr } = Bun.spawnSync([process.execPath, program, ...args], { cwd });
  expect(stderr.toString()).toBe("");
  return stdout;
}

/** Compiles a folder. The files are in dependency order. */
export function compileWithBuf(folder: string) {
  const bytes = buf(
    folder,
    "build",
    "--as-file-descriptor-set",
    "--exclude-source-info",
    "-o",
    "-",
  );
  const set = fromBinary(FileDescriptorSetSchema, bytes);
  const registry = createFileRegistry(set);
  const omit = (key: string, value: object) => {
    // buf gives an rpc that ends with {} an empty options message.
    return key === "options" && Object.keys(value).length === 0 ? undefined : value;
  };
  const view = (file: FileDescriptorProto) => ({
    ...JSON.parse(JSON.stringify(toJson(FileDescriptorProtoSchema, file, { registry }), omit)),
    name: "",
  });
  return {
    files: set.file,
    expectSameDescriptor: (base64: string, file: FileDescriptorProto) =>
      expect(view(fromBinary(FileDescriptorProtoSchema, Buffer.from(base64, "base64")))).toEqual(
        view(file),
      ),
  };
}
