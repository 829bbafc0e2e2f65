// Streams records as server-sent events (WHATWG HTML, 9.2). An event's id holds the next offset of every
// partition, so a client that reconnects with Last-Event-ID sees no gaps and no duplicates.

import { eventPingMs } from "../../../limits/limits.ts";
import { type Poll } from "../../gateway/poll.ts";
import type { Session } from "../../gateway/session.ts";
import { toProblem } from "../errors.ts";
import { MediaType } from "../media_types.ts";
import { respondStream } from "../responses.ts";
import { renderPage } from "../../records/record_workers.ts";
import { type Formats, formatPositions } from "../../../record_codec/record_codec.ts";

const encoder = new TextEncoder();

/** Takes ownership of `poll`. With `isWholeTopic`, partitions added later are included. */
export function streamEvents(
  session: Session,
  { signal }: Request,
  poll: Poll,
  formats: Formats,
  isWholeTopic: boolean,
): Response {
  const { gateway } = session;
  // No idle timeout: pings detect a disconnected client.
  const close = session.openStream({ end: () => poll.stop(), lastActive: null });
  // Bun does not cancel a body that it has not started to send.
  if (signal.aborted) close();
  else signal.addEventListener("abort", close);
  const first = `event: position\nid: ${formatPositions(poll.positions, poll.tag)}\ndata: {}\n\n`;
  const source: Bun.UnderlyingSource<Uint8Array> = {
    // Lets a client resume even if it disconnects before the first record.
    start: (controller) => controller.enqueue(encoder.encode(first)),
    async pull(controller) {
      let events: Uint8Array;
      try {
        if (isWholeTopic) poll.addNewPartitions();
        const layout = {
          kind: "events",
          positions: new Map(poll.positions),
          tag: poll.tag,
        } as const;
        const page = await poll.next(poll.streamRecordsMax, eventPingMs);
        events = await renderPage(session, page, layout, formats);
        // `respondStream` charges the events.
        poll.holdRendered(0);
      } catch (error) {
        close();
        const problem = toProblem(error, gateway.log);
        // A shutdown is not an error for the client, which reconnects with its last id.
        if (problem.slug !== "shutting-down")
          controller.enqueue(
            encoder.encode(`event: error\ndata: ${JSON.stringify(problem.body())}\n\n`),
          );
        return controller.close();
      }
      controller.enqueue(events.length > 0 ? events : encoder.encode("event: ping\ndata: {}\n\n"));
    },
    cancel: close,
  };
  return respondStream(session, new ReadableStream(source, { highWaterMark: 0 }), {
    // Without the last one, nginx holds events back until its buffer is full.
    headers: {
      "content-type": MediaType.events,
      "cache-control": "no-store",
      "x-accel-buffering": "no",
    },
  });
}
