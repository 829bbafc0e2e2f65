// The words for a group's lag.

import { roughDuration } from "../../text/units.ts";
import type { Output } from "../api/request.ts";
import { unknown } from "../ui/format.ts";

type Code = Output<"GET /v1/groups/:group/lag">["causes"][number]["code"];

export const findingTitles: Readonly<Record<Code, string>> = {
  "unsubscribed-topic": "Old offsets",
  "unavailable-partition": "Unavailable partition",
  "open-transaction": "Open transaction",
  "crashing-record": "A record crashes its consumer",
  "no-members": "No members",
  quota: "Throttled by a quota",
  rebalancing: "Rebalancing",
  "stalled-member": "Stalled member",
  "no-commits": "No commits",
  "hot-partition": "Hot partition",
  "slow-consumers": "Slow consumers",
  "records-deleted": "Unread records deleted",
  retention: "Unread records will expire",
  "dead-letters-failing": "Dead letters failing",
  "queue-full": "Too many jobs waiting for a retry",
  "queue-paused": "Paused",
  "queue-no-worker": "No worker",
  "queue-failing": "All jobs die",
};

export function behind(seconds: number | null | undefined): string {
  return typeof seconds === "number" ? roughDuration(1000 * seconds) : unknown;
}
