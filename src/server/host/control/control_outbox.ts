// The control thread's messages to the data thread, in order. Metadata has to be copied, so a snapshot
// or a long log goes in slices, over as many turns of the event loop as that takes (ADR 85).

import { concatBytes } from "../../../base/arrays.ts";
import { metadataCopyBytes, metadataSliceBytes } from "../../../limits/limits.ts";
import { slicesOf } from "../../../wire/metadata_records.ts";
import type { FromControl } from "./control_messages.ts";

type MetadataKind = "metadata" | "metadata-copy";

export class ControlOutbox {
  readonly #send: (message: FromControl, transfer: ArrayBuffer[]) => void;
  readonly #queue: Iterator<FromControl, undefined>[] = [];
  /** Since the last pause. */
  #copiedBytes = 0;

  constructor(send: (message: FromControl, transfer: ArrayBuffer[]) => void) {
    this.#send = send;
  }

  post(message: FromControl): void {
    this.#enqueue([message].values());
  }

  /** `sources` are runs of whole batches, which must not change afterward. */
  postMetadata(kind: MetadataKind, sources: readonly Uint8Array[]): void {
    this.#enqueue(messagesOf(kind, sources));
  }

  #enqueue(messages: Iterator<FromControl, undefined>): void {
    // Otherwise the queue is paused.
    if (this.#queue.push(messages) === 1) this.#drain();
  }

  #drain(): void {
    for (const [index, messages] of this.#queue.entries())
      for (let next = messages.next(); next.done !== true; next = messages.next()) {
        const { value } = next;
        this.#copiedBytes += "batches" in value ? value.batches.byteLength : 0;
        this.#send(value, "batches" in value ? [value.batches.buffer] : []);
        if (this.#copiedBytes < metadataCopyBytes) continue;
        this.#copiedBytes = 0;
        this.#queue.splice(0, index);
        return void setImmediate(() => this.#drain());
      }
    this.#queue.length = 0;
  }
}

function* messagesOf(
  kind: MetadataKind,
  sources: readonly Uint8Array[],
): Generator<FromControl, undefined> {
  const run: Uint8Array[] = [];
  let size = 0;
  for (const source of sources)
    for (const slice of slicesOf(source, metadataSliceBytes)) {
      if (size >= metadataSliceBytes) {
        yield { kind: "metadata-slice", batches: concatBytes(run.splice(0)) };
        size = 0;
      }
      run.push(slice);
      size += slice.byteLength;
    }
  yield { kind, batches: concatBytes(run) };
}
