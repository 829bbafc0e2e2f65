// kafkajs has only gzip built in.

import { zstdCompressSync, zstdDecompressSync } from "node:zlib";
import {
  lz4Compress,
  lz4Decompress,
  snappyCompress,
  snappyDecompress,
} from "@platformatic/wasm-utils";
import { CompressionCodecs, CompressionTypes } from "kafkajs";
import type { Codec } from "../../harness/kafka/batch.ts";

export const compressionTypes: Readonly<Record<Codec, CompressionTypes>> = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.Snappy,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD,
};

function addCodec(
  codec: Codec,
  compress: (bytes: Buffer) => Buffer,
  decompress: (bytes: Buffer) => Buffer,
): void {
  Object.assign(CompressionCodecs, {
    [compressionTypes[codec]]: () => ({
      compress: async (encoder: { buffer: Buffer }) => compress(encoder.buffer),
      decompress: async (bytes: Buffer) => decompress(bytes),
    }),
  });
}

export function registerCodecs(): void {
  addCodec("snappy", snappyCompress, snappyDecompress);
  addCodec("lz4", lz4Compress, lz4Decompress);
  addCodec("zstd", zstdCompressSync, zstdDecompressSync);
}
