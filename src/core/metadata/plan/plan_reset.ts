// Empties a test cluster in one entry. Groups, transactions and schemas go with their topics. No API
// proposes this command: it comes only from the process that started the node (ADR 93).

import { ConfigResource } from "../configs/configs.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Plan } from "./plan_result.ts";

export function planReset(image: ClusterImage): Plan {
  const resource = ConfigResource.group;
  const topics = [...image.topics()].map(
    ({ id }) => ({ kind: "delete-topic", topicId: id }) as const,
  );
  const groups = image.configs.names(resource).map((group) => {
    const names = [...image.configs.of(resource, group).keys()];
    const changes = names.map((name) => ({ name, value: null }));
    return { kind: "configs", resource, name: group, changes } as const;
  });
  return { records: [...topics, ...groups], outcome: { kind: "reset" } };
}
