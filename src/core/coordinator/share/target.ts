// Keeps a share group's target assignment up to date. The members and their subscriptions decide how
// long that takes, so a large group keeps its previous target while the assignor runs in the background.

import { assert } from "../../../base/assert.ts";
import { lookupCost, placementCost } from "../consumer/assignors.ts";
import type { ClusterView } from "../consumer/cluster_view.ts";
import { sizeOf } from "../consumer/records.ts";
import type { Operation } from "../group/operation.ts";
import { type Job, runSlice } from "../../../limits/work_queue.ts";
import { assign, type SubscribedTopic } from "./assignor.ts";
import type { ShareGroup, Target } from "./share_group.ts";
import type { ShareGroups } from "./share_groups.ts";

/** What an assignor can have built in its first slice. It also keeps the members' state alive. */
const sliceBytes = 1024 * 1024;

/** A target, or only the least size of one that was too large to build. */
type Result = Target | { readonly bytes: number; readonly assignments: null };

export function updateTarget(groups: ShareGroups, operation: Operation, group: ShareGroup): void {
  const { settings } = groups.state;
  const { epoch, index } = group.target;
  if (group.assignorRun !== null || (epoch === group.epoch && index === settings.cluster.index))
    return;
  const owner = operation.owner ?? settings.memory.ownerOf(group.id);
  const payer = operation.owner;
  const job = computeTarget(group, settings.cluster, (bytes) => {
    const released = group.target.bytes + (group.assignorRun?.bytes ?? 0);
    return settings.memory.admit(payer, group.id, bytes - released, false);
  });
  const slice = runSlice(job);
  if (slice.done) return storeTarget(groups, operation, group, slice.value);
  const bytes = sliceBytes + group.bytes;
  // An owner without room still gets one job, or its largest group could never be assigned.
  if (!groups.canGrow(operation, group, settings.work.hasJobs(owner) ? bytes : 0)) return;
  const cancel = settings.work.deferJob(
    owner,
    settings.memory,
    finishInBackground(groups, group, job),
  );
  group.assignorRun = { bytes, cancel };
  groups.resize(group, bytes);
}

/** A target can be many times larger than the subscriptions, so one that cannot fit is not built. */
function* computeTarget(
  group: ShareGroup,
  cluster: ClusterView,
  fits: (bytes: number) => boolean,
): Job<Result> {
  const { epoch, target: before } = group;
  const { index } = cluster;
  const members = new Map(group.members);
  const byName = new Map<string, SubscribedTopic & { subscribers: string[] }>();
  for (const [id, { subscribedTopicNames }] of members)
    for (const name of subscribedTopicNames) {
      const topic = byName.has(name) ? undefined : cluster.topicByName(name);
      if (topic !== undefined)
        byName.set(name, {
          topicId: topic.id,
          partitionCount: topic.slots.length,
          subscribers: [],
        });
      byName.get(name)?.subscribers.push(id);
      yield topic === undefined ? 3 * lookupCost : placementCost;
    }
  const topics = [...byName.values()];
  const summary = topics.map(({ topicId, partitionCount }) => topicId + partitionCount).join();
  if (epoch === before.epoch && summary === before.summary) return { ...before, index };
  let bytesMin = 0;
  for (const { topicId, partitionCount, subscribers } of topics)
    bytesMin +=
      subscribers.length * sizeOf({ topicId, partitions: [] }) +
      Math.max(partitionCount, subscribers.length) * sizeOf(0);
  if (!fits(bytesMin)) return { bytes: bytesMin, assignments: null };
  const assignments = yield* assign(members, topics);
  let bytes = summary.length;
  // The target keeps the IDs of members that have left since.
  for (const [id, assignment] of assignments) {
    bytes += sizeOf(id) + sizeOf(assignment);
    yield placementCost * assignment.length;
  }
  return { epoch, index, summary, assignments, bytes };
}

/** Any change in the meantime raises the epoch or the metadata index, and so causes another run. */
function* finishInBackground(groups: ShareGroups, group: ShareGroup, job: Job<Result>): Job {
  const target = yield* job;
  groups.state.settings.execute((operation) => {
    assert(groups.byId.get(group.id) === group, "deleting a group cancels its assignor");
    groups.resize(group, -(group.assignorRun?.bytes ?? 0));
    group.assignorRun = null;
    storeTarget(groups, operation, group, target);
  }, null);
}

/** Without the memory for the target, the group keeps its previous one. */
function storeTarget(groups: ShareGroups, operation: Operation, group: ShareGroup, target: Result) {
  const growth = target.bytes - group.target.bytes;
  if (!groups.canGrow(operation, group, growth) || target.assignments === null) return;
  groups.resize(group, growth);
  const needsEpoch = group.epoch === group.target.epoch && target.summary !== group.target.summary;
  if (needsEpoch) groups.bumpEpoch(operation, group, "the subscribed topics changed");
  group.target = needsEpoch ? { ...target, epoch: group.epoch } : target;
}
