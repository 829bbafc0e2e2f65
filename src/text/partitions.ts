// Lists of partitions in messages.

/** ["t/0", "t/1", "t/2", "u/5"] -> "t/0-2, u/5". */
export function formatPartitions(partitions: readonly string[]): string {
  return formatPartitionIds(
    partitions.map((each) => {
      const slash = each.lastIndexOf("/");
      return { topic: each.slice(0, slash), partition: Number(each.slice(slash + 1)) };
    }),
  );
}

export function formatPartitionIds(
  ids: readonly { readonly topic: string; readonly partition: number }[],
): string {
  return [...Map.groupBy(ids, ({ topic }) => topic)]
    .map(
      ([topic, all]) => `${topic}/${ranges(all.map((id) => id.partition).sort((a, b) => a - b))}`,
    )
    .join(", ");
}

const rangesMax = 12;

function ranges(sorted: readonly number[]): string {
  const found: { readonly first: number; last: number }[] = [];
  for (const number of sorted) {
    const range = found.at(-1);
    if (range?.last === number - 1) range.last = number;
    else found.push({ first: number, last: number });
  }
  const texts = found.map(({ first, last }) => (first === last ? first : `${first}-${last}`));
  if (texts.length <= rangesMax) return texts.join(",");
  const omitted = sorted.filter((number) => number > (found[rangesMax - 1]?.last ?? 0)).length;
  return `${texts.slice(0, rangesMax).join(",")} and ${omitted} more`;
}
