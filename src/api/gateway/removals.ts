// Clearing and deleting, for one HTTP client.

import { deleteGroup, deleteTopic, type RemovalHost } from "../../admin/admin.ts";
import { gatewayElementBytes } from "../../limits/limits.ts";
import { jobHostOf } from "./jobs.ts";
import { offsetRanges } from "./positions.ts";
import { Problem } from "./problems.ts";
import type { Session } from "./session.ts";

export function removalHostOf(session: Session): RemovalHost {
  return {
    ...jobHostOf(session),
    eachNode: (use) => session.eachNode(use),
    atCoordinator: (group, use) => session.atCoordinator(group, use),
    atController: (use) => use(session),
    deleteTopic: (name) => deleteTopic(session, name),
    deleteGroup: (group) => deleteGroup(session, group),
    isRequestError: (error) => error instanceof Problem,
    async logsOf(name, partitions) {
      const topic = session.topic(name);
      session.retain(partitions.length * gatewayElementBytes);
      const byLeader = Map.groupBy(partitions, (partition) => {
        const slot = topic.slotOf(partition);
        return slot === undefined ? -1 : session.gateway.leaderOf(slot);
      });
      byLeader.delete(-1);
      // One leader that fails must not hide the offsets of the others.
      const logs = Array.from(byLeader.values(), async (led) => {
        const ranges = await offsetRanges(session, topic, "read_uncommitted", led).catch(
          (error: unknown) => (error instanceof Problem ? [] : Promise.reject(error)),
        );
        return led.flatMap((partition) => {
          const range = ranges[partition];
          return range ? { partition, ...range, gaps: topic.offsetGapsOf(partition) } : [];
        });
      });
      return (await Promise.all(logs)).flat();
    },
  };
}
