// Whatever other disks have lost, a replica never truncates a batch that its own disk shows to be
// committed, unless the loss has been accepted: by an unclean election (ADR 63), or durability "os".

import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

export function checkTruncation(): Checker {
  return {
    onTruncate({ store, image, machine }, slot, epoch, from) {
      if (image.uncleanElectionOf(slot) !== undefined || image.slotTopic(slot)?.durability === "os")
        return;
      const { key, batches } = store.streamOf(slot);
      const retainedFrom = Math.max(from, image.tailStartOf(slot));
      const deleted = batches.filter((each) => each.epoch <= epoch && each.base >= retainedFrom);
      const committedTo = Math.max(...deleted.map(({ highWatermark }) => highWatermark));
      if (deleted.some(({ end }) => end <= committedTo))
        fail(
          `node ${machine.id} truncates ${key} at ${from}, below its high watermark ${committedTo}`,
        );
    },
  };
}
