// The figures of a link between two nodes, as health, the CLI and the console show them.

const rounded = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

export function formatRoundTrip(ms: number): string {
  return `${rounded.format(ms)} ms`;
}

/** In bits, which is how networks are sold. */
export function formatLinkRate(bytesPerSecond: number): string {
  const kilobits = (8 * bytesPerSecond) / 1000;
  if (kilobits < 1000) return `${rounded.format(kilobits)} kbit/s`;
  return `${rounded.format(kilobits / 1000)} Mbit/s`;
}

export function formatRetransmitted(ratio: number): string {
  return `${(100 * ratio).toFixed(1)}%`;
}

/** The figures of an unreachable peer are those of the time when it last responded. */
export function linkStateOf(link: { readonly isUnreachable: boolean; readonly isSlow: boolean }) {
  if (link.isUnreachable) return "unreachable";
  return link.isSlow ? "slow" : "connected";
}
