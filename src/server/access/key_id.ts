// Short IDs for the keys of tables that no pool is charged for, so that an entry does not keep its key.

const salt = crypto.randomUUID();
const digest = Buffer.alloc(32);

/** 48 bits that are valid in this process. The salt prevents chosen collisions. */
export function keyIdOf(key: string): number {
  Bun.SHA256.hash(salt + key, digest);
  return digest.readUIntLE(0, 6);
}
