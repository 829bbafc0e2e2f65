// Keeps a share group's target assignment up to date. The members and their subscriptions decide how
// long that takes, so a large group keeps its previous target while the assignor runs in the background.

import { lookupCost, placementCost } from "../consumer/assignors.ts";
import type { ClusterView } from "../consumer/cluster_view.ts";
import type { Operation } from "../group/operation.ts";
import { type Job, runSlice } from "../runtime/background_work.ts";
import { assign, type SubscribedTopic } from "./assignor.ts";
import type { ShareGroup, Target } from "./share_group.ts";
import type { ShareGroups } from "./share_groups.ts";

export function updateTarget(groups: ShareGroups, operation: Operation, group: ShareGroup): void {
  const { settings } = groups.state;
  const { epoch, index } = group.target;
  if (group.isAssignorRunning || (epoch === group.epoch && index === settings.cluster.index))
    return;
  const job = computeTarget(group, settings.cluster);
  const slice = runSlice(job);
  if (slice.done) return storeTarget(groups, operation, group, slice.value);
  group.isAssignorRunning = true;
  const owner = operation.owner ?? settings.memory.ownerOf(group.id);
  settings.work.start(owner, finishInBackground(groups, group, job));
}

function* computeTarget(group: ShareGroup, cluster: ClusterView): Job<Target> {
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
  return { epoch, index, summary, assignments: yield* assign(members, topics) };
}

/** Any change in the meantime raises the epoch or the metadata index, and so causes another run. */
function* finishInBackground(groups: ShareGroups, group: ShareGroup, job: Job<Target>): Job {
  const target = yield* job;
  group.isAssignorRunning = false;
  groups.state.settings.execute((operation) => {
    if (groups.byId.get(group.id) === group) storeTarget(groups, operation, group, target);
  }, null);
}

function storeTarget(groups: ShareGroups, operation: Operation, group: ShareGroup, target: Target) {
  const needsEpoch = group.epoch === group.target.epoch && target.summary !== group.target.summary;
  if (needsEpoch) groups.bumpEpoch(operation, group, "the subscribed topics changed");
  group.target = needsEpoch ? { ...target, epoch: group.epoch } : target;
}
