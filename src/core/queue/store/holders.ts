// Tells a partition's leader how far retention may go in a queue's topic (ADR 210). The coordinator has
// the stored start offset, which is never ahead of the leader's, and knows when the queue last had a worker.

import type { ShareMessage } from "../../../../proto/records/share_messages.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { shareEnvelope } from "../../coordinator/groups.ts";
import type { Holder } from "../../partition/partition.ts";
import { resendMs, type ShareHost, timeoutMs } from "../share_host.ts";

type Response = ShareMessage<"share-holder">;

/** The leader's side. Returns null if the coordinator is unavailable. */
export function* findHolder(host: ShareHost, group: string, slot: Slot): Steps<Holder | null> {
  const { groups, image, partitions } = host;
  const response = yield* waitFor<Response | null>((done) => {
    const request = partitions.peers.requests.open({
      responses: ["share-holder"],
      resendMs,
      timeoutMs,
      send: () => {
        const shard = groups.slotOf(group);
        const message = { kind: "share-find-holder", request: request.id, group } as const;
        if (shard === undefined || image.slotTopic(slot) === undefined) return;
        partitions.peers.send(image.leaderOf(shard), shareEnvelope(slot, message));
        request.watch(image.leaderOf(shard));
      },
      onResponse: (_, message: Response) => {
        if (message.code !== ErrorCode.NONE) return;
        request.end();
        done(message);
      },
      onFailure: () => done(null),
    });
    request.send();
  });
  if (response === null || image.slotTopic(slot) === undefined) return null;
  const { startOffset, logEpoch, isAbandoned } = response;
  // If the log has lost records since the state was saved, new jobs have their offsets.
  const { end } = image.epochEnd(slot, logEpoch, partitions.highWatermarkOf(slot));
  return { startOffset: end < 0 ? startOffset : Math.min(startOffset, end), isAbandoned };
}

/** The coordinator's side. A queue that has not read the partition holds all of it. */
export function onFindHolder(
  { groups, image, partitions }: ShareHost,
  from: NodeId,
  slot: Slot,
  { group: id, request }: ShareMessage<"share-find-holder">,
): void {
  const topic = image.slotTopic(slot);
  if (topic === undefined) return;
  const partition = image.slotPartition(slot);
  groups.execute(
    id,
    ({ shares }) => {
      const group = shares.byId.get(id);
      const { startOffset = 0, logEpoch = -1 } =
        group?.partitions.get(topic.id)?.get(partition) ?? {};
      return {
        startOffset: Math.max(0, startOffset),
        logEpoch,
        isAbandoned: groups.isAbandoned(group),
      };
    },
    (code, holder) => {
      const fields = holder ?? { startOffset: 0, logEpoch: -1, isAbandoned: false };
      partitions.peers.send(
        from,
        shareEnvelope(slot, { kind: "share-holder", request, code, ...fields }),
      );
    },
  );
}
