// A leader precedes a traced batch with a frame that holds its W3C `traceparent`. The frame is shorter
// than the header of any partition message, so untraced messages need no field for it.

/** "00-", 32 hex digits of trace ID, "-", 16 of span ID, "-" and 2 of flags. */
export const traceparentLength = 55;
