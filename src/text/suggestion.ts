// "Did you mean ...?" suggestions for mistyped names.

/** Edits that turn `a` into `b`: insertions, deletions, substitutions and adjacent swaps. */
function editDistance(a: string, b: string): number {
  let beforeLast: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, i) => i);
  for (let i = 1; i <= a.length; i += 1) {
    const row = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const substitutionCost = a[i - 1] === b[j - 1] ? 0 : 1;
      let best = Math.min(at(last, j) + 1, at(row, j - 1) + 1, at(last, j - 1) + substitutionCost);
      const swapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
      if (swapped) best = Math.min(best, at(beforeLast, j - 2) + 1);
      row.push(best);
    }
    beforeLast = last;
    last = row;
  }
  return at(last, b.length);
}

function at(row: readonly number[], index: number): number {
  return row[index] ?? Number.POSITIVE_INFINITY;
}

/** Returns the closest candidate, or null if none is close enough to be a likely typo. */
export function nearest(name: string, candidates: Iterable<string>): string | null {
  let best: string | null = null;
  let bestDistance = Math.max(2, Math.floor(name.length / 4)) + 1;
  for (const candidate of candidates) {
    // The name may come from a client and be very long.
    if (Math.abs(name.length - candidate.length) >= bestDistance) continue;
    const edits = editDistance(name, candidate);
    if (edits >= bestDistance) continue;
    best = candidate;
    bestDistance = edits;
  }
  return best;
}

/** Like `nearest`. A broker config is often its topic config with a prefix, as in log.retention.ms. */
export function nearestConfig(name: string, candidates: readonly string[]): string | null {
  const counterparts = [`log.${name}`, name.replace(/^log\./, "")];
  return candidates.find((each) => counterparts.includes(each)) ?? nearest(name, candidates);
}

/** A warning about an ACL whose principal is not among the SCRAM users, if the cluster has any. */
export function unknownUserWarning(principal: string, users: readonly string[]): string | null {
  const name = principal.replace(/^User:/, "");
  if (users.length === 0 || [...users, "*", "ANONYMOUS"].includes(name)) return null;
  const suggestion = nearest(name, users);
  if (suggestion !== null) return `there is no SCRAM user "${name}"; did you mean "${suggestion}"?`;
  return `there is no SCRAM user "${name}"; create it, unless it logs in with a certificate or a token`;
}
