// Nodes against offset ranges for one partition. Each epoch is a group of columns, and each column
// is a range with one copyset. Widths are not to scale, or the short epochs of a failover would vanish.

import { Cloud, Crown } from "lucide-preact";
import { useState } from "preact/hooks";
import { describeNodeState } from "../../contracts/host/commands.ts";
import type { ItemOf, Output } from "../api/request.ts";
import type { Partition } from "../topics/partitions_tab.tsx";
import { strategyLabel } from "../topics/strategies.ts";
import { count, plural } from "../ui/format.ts";
import { State } from "../ui/layout.tsx";
import { type Epoch, type Placement, type Range, rangesOf } from "./ranges.ts";

interface Props {
  readonly placement: Placement;
  readonly nodes: readonly ItemOf<"GET /v1/nodes">[];
  /** Undefined while the partition's offsets are unavailable. */
  readonly partition: Partition | undefined;
  readonly remote: Output<"GET /v1/topics/:topic/storage">["remote"][number] | undefined;
}

const epochsPerPage = 5;
const blocksMax = 40;
const colorCount = 6;

function span({ start, end }: Pick<Range, "start" | "end">): string {
  return end > start ? `${count(start)} – ${count(end - 1)}` : `from ${count(start)}`;
}

function describe(range: Range): string {
  const verb = range.copyset === null ? "spread over" : "on";
  return `Offsets ${span(range)} are ${verb} ${range.nodes.length === 1 ? "node" : "nodes"} ${range.nodes.join(", ")}`;
}

function isRepairing({ partition }: Props, { node, recovering }: Props["nodes"][number]): boolean {
  return (
    recovering || (partition?.replicas.includes(node) === true && !partition.inSync.includes(node))
  );
}

function cellClass(
  props: Props,
  epoch: Epoch,
  range: Range,
  member: Props["nodes"][number],
): string {
  const { reassignment } = props.placement;
  if (!range.nodes.includes(member.node)) {
    const isIncoming = epoch.state === "sealed" && reassignment?.target.includes(member.node);
    return isIncoming ? "incoming" : "";
  }
  if (member.fenced) return "offline";
  if (isRepairing(props, member)) return "repairing";
  return range.copyset === null ? "mixed" : `copyset-${range.copyset % colorCount}`;
}

function EpochColumns(
  props: Props & { epoch: Epoch; blocks: number; onHover: (text: string) => void },
) {
  const { epoch, placement, partition, nodes, remote } = props;
  const logEnd = partition?.endOffset ?? 0;
  const start = Math.max(
    epoch.startOffset ?? logEnd,
    placement.tailStartOffset,
    partition?.startOffset ?? 0,
  );
  const end = Math.max(start, epoch.endOffset ?? logEnd);
  const ranges = rangesOf(epoch, start, end, props.blocks);
  const uploaded = (range: Range) =>
    Math.max(
      0,
      Math.min(1, ((remote?.remoteEndOffset ?? 0) - range.start) / (range.end - range.start || 1)),
    );
  return (
    <div class="epoch" style={{ flexGrow: ranges.length + 3 }}>
      <header>
        <div class="row">
          <b>Epoch {epoch.epoch}</b>
          <State value={epoch.state} />
        </div>
        <small>
          {strategyLabel(epoch.strategy)} · quorum {epoch.writeQuorum} of{" "}
          {epoch.copysets[0]?.length}
        </small>
      </header>
      <div class="ranges">
        <div class="leaders" role="img" aria-label={`Led by node ${epoch.leader}`}>
          {nodes.map(({ node }) => (
            <span>{node === epoch.leader && <Crown />}</span>
          ))}
        </div>
        {ranges.map((range) => (
          <div
            key={range.start}
            class="range"
            role="img"
            aria-label={describe(range)}
            onPointerEnter={() => props.onHover(describe(range))}
          >
            {nodes.map((member) => (
              <i class={`cell ${cellClass(props, epoch, range, member)}`} />
            ))}
            {remote && (
              <i class="cell">
                <i class="cell remote" style={{ width: `${100 * uploaded(range)}%` }} />
              </i>
            )}
          </div>
        ))}
      </div>
      <small class="axis">Offsets {span({ start, end })}</small>
    </div>
  );
}

/** The records before the replicated tail: compacted chunks on the replicas, or remote objects. */
function Prefix({ placement, partition, nodes, remote }: Props) {
  const range = {
    start: partition?.startOffset ?? Number.POSITIVE_INFINITY,
    end: placement.tailStartOffset,
  };
  if (range.start >= range.end) return null;
  const isRemoteOnly = remote !== undefined && remote.localStartOffset > range.start;
  const older = placement.epochs.filter(
    ({ startOffset }) => startOffset !== null && startOffset < range.end,
  );
  const holders = isRemoteOnly ? [] : older.flatMap(({ copysets }) => copysets.flat());
  return (
    <div class="epoch" style={{ flexGrow: 4 }}>
      <header>
        <b>{isRemoteOnly ? "Remote only" : "Compacted"}</b>
        <small>{isRemoteOnly ? "Past local retention" : "Stored in chunks"}</small>
      </header>
      <div class="range">
        {nodes.map(({ node, fenced }) => (
          <i class={holders.includes(node) ? `cell ${fenced ? "offline" : "mixed"}` : "cell"} />
        ))}
        {remote && <i class={remote.remoteEndOffset >= range.end ? "cell remote" : "cell"} />}
      </div>
      <small class="axis">Offsets {span(range)}</small>
    </div>
  );
}

/** Explains the words on the map, with the figures of its newest epoch. */
function Terms({ epochs }: { readonly epochs: readonly Epoch[] }) {
  const newest = epochs.at(-1);
  if (newest === undefined) return null;
  const quorum = newest.writeQuorum;
  const size = newest.copysets[0]?.length ?? 0;
  const isStriped = epochs.some(({ copysets }) => copysets.length > 1);
  const terms = {
    Leader: "The node that takes the writes, and gives each record its offset.",
    Epoch: "A part of the log with one leader. A failure or a move starts a new epoch.",
    "Open, sealed": "The open epoch takes the writes. A sealed epoch has ended, and is still read.",
    ...(newest.state === "recovering" && {
      Recovering: "The new leader is finding out where the previous epoch ended.",
    }),
    [`Quorum ${quorum} of ${size}`]: `Each record goes to ${plural(size, "node")}, and is acknowledged once ${quorum} of them ${quorum === 1 ? "has" : "have"} it.`,
    ...(isStriped && {
      Block: "One column of offsets. Blocks that are on the same nodes have the same color.",
    }),
  };
  return (
    <dl class="terms">
      {Object.entries(terms).map(([term, meaning]) => (
        <div key={term}>
          <dt>{term}:</dt> <dd>{meaning}</dd>
        </div>
      ))}
    </dl>
  );
}

export function PlacementMap(props: Props) {
  const { placement, nodes, remote } = props;
  const [hovered, setHovered] = useState("Point at a column to see its offsets.");
  const [shownCount, setShownCount] = useState(epochsPerPage);
  const retained = placement.epochs.filter(
    ({ endOffset }) => endOffset === null || endOffset > placement.tailStartOffset,
  );
  const epochs = retained.slice(-shownCount);
  const blocks = Math.max(8, Math.floor(blocksMax / epochs.length));
  const legend = {
    "copyset-0": "Stored here",
    mixed: "Older records, partly here",
    repairing: "Repairing",
    incoming: "Moving here",
    offline: "Stored here, but offline",
    ...(remote && { remote: "In the bucket" }),
  };
  return (
    <>
      <div class="map" role="group" aria-label="Placement map" tabIndex={0}>
        <div class="lanes">
          {nodes.map((member) => (
            <span>
              Node {member.node}
              {member.state === "active" ? (
                isRepairing(props, member) && <State value="repairing" />
              ) : (
                <State value={describeNodeState(member.state)} />
              )}
            </span>
          ))}
          {remote && (
            <span>
              Bucket <Cloud />
            </span>
          )}
        </div>
        <Prefix {...props} />
        {epochs.map((epoch) => (
          <EpochColumns
            key={epoch.epoch}
            {...props}
            epoch={epoch}
            blocks={blocks}
            onHover={setHovered}
          />
        ))}
      </div>
      <div class="legend">
        <span>
          <Crown /> Leader
        </span>
        {Object.entries(legend).map(([kind, label]) => (
          <span>
            <i class={`cell ${kind}`} /> {label}
          </span>
        ))}
        <p>{hovered}</p>
        {retained.length > epochs.length && (
          <button type="button" onClick={() => setShownCount(shownCount * 4)}>
            {plural(retained.length - epochs.length, "earlier epoch")}
          </button>
        )}
      </div>
      <Terms epochs={epochs} />
    </>
  );
}
