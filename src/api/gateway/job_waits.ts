// Lets the HTTP waits and link streams of one owner share their requests for a queue (ADR 406). Each session
// checks its own permissions, and a request is sent through any session that still waits.

import { type JobHost, JobWaits, type QueueId, type StoredJob } from "../../admin/admin.ts";
import type { Gateway } from "./gateway.ts";
import { jobHostOf } from "./jobs.ts";
import { Problem } from "./problems.ts";
import type { Session } from "./session.ts";

interface Shared {
  readonly sessions: Set<Session>;
  readonly waits: JobWaits;
}

/** The error of a request whose session has left. */
class SessionLeft extends Error {}

const byGateway = new WeakMap<Gateway, Map<string, Shared>>();

/** See `JobWaits.wait`. A session has one wait at a time. */
export async function waitForJob(
  session: Session,
  queue: QueueId,
  ...wait: Parameters<JobWaits["wait"]>
): Promise<StoredJob | null | undefined> {
  session.authorize("Read", "Topic", queue.topic);
  session.authorize("Read", "Group", queue.group);
  const all = byGateway.getOrInsertComputed(session.gateway, () => new Map());
  const name = JSON.stringify([session.owner, queue.topic, queue.group]);
  const shared = all.getOrInsertComputed(name, () => share(queue, session));
  shared.sessions.add(session);
  try {
    return await shared.waits.wait(...wait);
  } catch {
    // The error may be about another session, such as one whose login has ended.
    shared.sessions.delete(session);
    return await share(queue, session).waits.wait(...wait);
  } finally {
    shared.sessions.delete(session);
    // The next wait of a stream follows at once, and should find the pace that this one has set.
    if (shared.sessions.size === 0)
      setImmediate(
        () => shared.sessions.size === 0 && all.get(name) === shared && all.delete(name),
      );
    session.checkAccess();
  }
}

function share(queue: QueueId, first: Session): Shared {
  const sessions = new Set([first]);
  const hostOf = (): JobHost => {
    const [session = first] = sessions;
    return {
      ...jobHostOf(session),
      atLeader: (_, use) =>
        use(session).catch((error: unknown) => {
          throw sessions.has(session) ? error : new SessionLeft();
        }),
    };
  };
  const isTransient = (error: unknown): boolean =>
    error instanceof SessionLeft || (error instanceof Problem && error.status >= 503);
  return { sessions, waits: new JobWaits({ hostOf, isTransient }, queue) };
}
