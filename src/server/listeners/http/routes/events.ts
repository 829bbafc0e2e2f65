// Streams records as server-sent events (WHATWG HTML, 9.2). An event's id holds the next offset of every
// partition, so a client that reconnects with Last-Event-ID sees no gaps and no duplicates.

import { eventPingMs, httpStreamsMax } from "../../../../base/limits.ts";
import { type Poll, formatPositions } from "../../../gateway/poll.ts";
import { busy } from "../../../gateway/problems.ts";
import type { Session } from "../../../gateway/session.ts";
import { toProblem } from "../errors.ts";
import { MediaType } from "../media_types.ts";
import { type Formats, renderNext } from "../record_view.ts";

const encoder = new TextEncoder();

/** Takes ownership of `poll`. With `isWholeTopic`, partitions added later are included. */
export function streamEvents(
  session: Session,
  poll: Poll,
  formats: Formats,
  isWholeTopic: boolean,
): Response {
  const { gateway } = session;
  // No idle timeout: pings detect a disconnected client.
  const stream = { end: () => poll.stop(), lastActive: null, expire: () => poll.stop() };
  const close = (): void => {
    gateway.streams.delete(stream);
    poll.stop();
  };
  if (gateway.streams.size >= httpStreamsMax) {
    close();
    throw busy();
  }
  gateway.streams.add(stream);
  const event = (name: string, data: string, id = formatPositions(poll.positions)) =>
    `event: ${name}\nid: ${id}\ndata: ${data}\n\n`;
  const body = new ReadableStream({
    // Lets a client resume even if it disconnects before the first record.
    start: (controller) => controller.enqueue(encoder.encode(event("position", "{}"))),
    async pull(controller) {
      let text = "";
      try {
        if (isWholeTopic) poll.addNewPartitions();
        const { records, positions } = await renderNext(session, poll, eventPingMs, formats);
        text = records.map((record, i) => event("record", record, positions[i])).join("");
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
      controller.enqueue(encoder.encode(text || "event: ping\ndata: {}\n\n"));
    },
    cancel: close,
  });
  return new Response(body, {
    headers: { "content-type": MediaType.events, "cache-control": "no-store" },
  });
}
