// The key of a partition in a fetch or share session.

import { noTopicId } from "./ids.ts";

export function partKey(name: string, id: string, partition: number): string {
  return id === noTopicId ? `${partition}/${name}` : `${partition}#${id}`;
}
