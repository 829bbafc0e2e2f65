import { expect, test } from "bun:test";
import { KeyHash } from "./key_hash.ts";

test.each([
  [0, "dd3e1849d6824555"],
  [1, "ed1da89ec93179ca"],
  [12, "7a7912c1999eae81"],
  [15, "6a3ee3d35c043397"],
  [16, "d13970d7be9b2350"],
  [17, "32acd914bfda3bc8"],
  [63, "fc7f9df7991b87bc"],
])("cleaner: the key hash matches Chaskey-12's test vector (%d bytes)", (size, tag) => {
  const hash = new KeyHash(Int32Array.of(0x33221100, 0x77665544, 0xbbaa9988, 0xffeeddcc));
  hash.compute(
    Uint8Array.from({ length: 80 }, (_, i) => i - 3),
    3,
    3 + size,
  );
  expect(Buffer.from(Int32Array.of(hash.a, hash.b).buffer).toString("hex")).toBe(tag);
});
