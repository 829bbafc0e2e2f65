// The records that wait for a topic. It shows nothing if there are none.

import { useApi } from "../api/queries.ts";
import { duration, localTime, plural } from "../ui/format.ts";
import { Notice } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";

/** A burst of due records takes a moment to deliver. */
const lateMsMin = 5000;

export function DelaysNotice({ topic, hasLink }: { topic: string; hasLink: boolean }) {
  const { data } = useApi("GET /v1/topics/:topic/delayed", { params: { topic } });
  if (data === undefined || data.count === 0) return null;
  const { count, scheduleCount, nextDeliverAt, latenessMs, problem } = data;
  const schedules = scheduleCount === 0 ? "" : `, including ${plural(scheduleCount, "schedule")}`;
  const isLate = latenessMs >= lateMsMin;
  return (
    <Notice
      tone={isLate || problem !== null ? "warn" : "neutral"}
      title={`${plural(count, "delayed record")}${schedules}`}
    >
      The next is due at {localTime(nextDeliverAt)}
      {isLate && `, and is ${duration(latenessMs)} late`}.
      {problem !== null && ` Delivery has stopped: ${problem}.`}{" "}
      {hasLink && <a href={href("topics", topic, "delayed")}>Show the waiting records</a>}
    </Notice>
  );
}
