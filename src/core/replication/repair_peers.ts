// The nodes that a repair job compares with: whose digests are enough, and which one sends a range.

import type { NodeId } from "../../base/ids.ts";
import { copysetCount, memberAt, positionOf } from "../../contracts/log/copyset.ts";
import { epochRecord } from "../../contracts/log/epochs.ts";
import type { Member } from "./member.ts";
import { hasSameBlocks } from "./repair_coverage.ts";
import type { Job, MissingRange } from "./repair_job.ts";
import type { Restarts } from "./restarts.ts";

/** In requests. The disk of a range's last source has read ahead, and a switch wastes that. */
const switchCost = 2.5;

export class RepairPeers {
  readonly registered = new Set<NodeId>();
  /** When each node first missed a digest request. Any response removes it. */
  readonly unresponsiveSince = new Map<NodeId, number>();
  private readonly node: NodeId;
  private readonly member: Member;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly restarts: Restarts;

  constructor(node: NodeId, member: Member, offline: ReadonlySet<NodeId>, restarts: Restarts) {
    this.node = node;
    this.member = member;
    this.offline = offline;
    this.restarts = restarts;
  }

  /** Whether a hole waits for the node's digest even if a quorum has responded. */
  isAwaited(job: Job, node: NodeId): boolean {
    const others = [this.node, ...this.of(job)].filter((each) => each !== node);
    const restartedAt = Math.max(...others.map((each) => this.restarts.timeOf(each)));
    return this.restarts.isAwaited(node, this.unresponsiveSince.get(node) ?? Infinity, restartedAt);
  }

  /**
   * Returns the working source with the fewest of the requests `inFlight`.
   */
  chooseSource(job: Job, range: MissingRange, inFlight: readonly MissingRange[]): NodeId {
    const { failedSources } = job;
    if (range.sources.every((node) => failedSources.has(node))) failedSources.clear();
    const costOf = (node: NodeId): number =>
      this.offline.has(node)
        ? Infinity
        : inFlight.filter(({ source }) => source === node).length -
          (node === range.source ? switchCost : 0);
    return range.sources
      .filter((node) => !failedSources.has(node))
      .reduce((best, node) => (costOf(node) < costOf(best) ? node : best));
  }

  /** The copysets whose batches this node needs, each with the epoch's spares. */
  private copysetsOf({ source, target }: Job): readonly (readonly NodeId[])[] {
    const { table, spares } = source;
    const copysets: NodeId[][] = [];
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const nodes = Array.from({ length: table.width }, (_, at) => memberAt(table, copyset, at));
      for (const node of spares?.nodes ?? []) if (!nodes.includes(node)) nodes.push(node);
      const isReceiver =
        target !== null &&
        (!hasSameBlocks(source, target) || positionOf(target.table, copyset, this.node) >= 0);
      if (isReceiver || nodes.includes(this.node)) copysets.push(nodes);
    }
    return copysets;
  }

  /** Nodes that may have batches that this node lacks. */
  of(job: Job): readonly NodeId[] {
    const nodes = new Set(this.copysetsOf(job).flat());
    nodes.delete(this.node);
    return [...nodes].filter((node) => !this.isGone(job, node));
  }

  /** Whether the node was removed, or abandoned by an unclean election. */
  private isGone({ slot, epoch }: Job, node: NodeId): boolean {
    const epochs = this.member.epochsOf(slot);
    const abandoned = epochs === undefined ? undefined : epochRecord(epochs, epoch)?.abandoned;
    return !this.registered.has(node) || abandoned?.includes(node) === true;
  }

  /**
   * Whether the digests cover every committed batch, given that each is on W members of its
   * copyset. A member that never had the batch needs width - W digests, a non-member one more, and
   * a member that may have lost it needs all. Uncertain digests suffice only once every member has
   * responded. A removed member is not awaited, but is no evidence either: it may have been one of
   * the W.
   */
  hasQuorum(job: Job, isLimbo: boolean): boolean {
    const { source, digests } = job;
    for (const copyset of this.copysetsOf(job)) {
      const width = copyset.length;
      const isMember = copyset.includes(this.node);
      let responded = 0;
      let trusted = 0;
      for (const node of copyset) {
        if (node === this.node) continue;
        const response = digests.get(node);
        const isGone = this.isGone(job, node);
        if (isGone || response !== undefined) responded += 1;
        if (response?.limbo === false) trusted += 1;
      }
      const peerCount = isMember ? width - 1 : width;
      const needed = responsesNeeded(isMember, width, source.writeQuorum);
      if (responded < peerCount && (trusted < needed || (isLimbo && isMember))) return false;
    }
    return true;
  }
}

/** How many other members' digests are sure to list every committed batch that this node lacks. */
function responsesNeeded(isMember: boolean, width: number, writeQuorum: number): number {
  return isMember ? Math.max(1, width - writeQuorum) : width - writeQuorum + 1;
}
