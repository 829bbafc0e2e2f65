// The key of a partition in a fetch or share session. The Kafka listener checks keys of this form for
// hash collisions.

import { noTopicId } from "./ids.ts";

export function partKey(name: string, id: string, partition: number): string {
  return id === noTopicId ? `${partition}/${name}` : `${partition}#${id}`;
}
