// How nodes find each other. A node without a controller greets its peers. New nodes bootstrap a
// cluster from those greetings (ADR 18); an existing cluster admits the node as a learner.

import type { MemberId, NodeId } from "../../base/ids.ts";
import { announceIntervalMs } from "../../limits/limits.ts";
import {
  type ClusterImage,
  findDiskConflict,
  findReplacementConflict,
} from "../metadata/metadata.ts";
import { emptyConfiguration, type Raft, type RaftInput } from "../raft/raft.ts";
import type { Bootstrap } from "./bootstrap.ts";
import type { ControlMessage, Greeting } from "./control_codec.ts";
import type { PeerEndpoint } from "./control_contract.ts";
import type { Origin } from "./journal.ts";

interface DiscoveryHost {
  readonly image: ClusterImage;
  readonly address: { readonly host: string; readonly port: number };
  /** The controller, or null if none is known or connected. */
  readonly leader: NodeId | null;
}

interface DiscoveryEffects {
  send(node: NodeId, message: ControlMessage): void;
  stepRaft(input: RaftInput): void;
}

interface UnregisteredPeer extends PeerEndpoint {
  /** The outdated registration that this address overrides, if there is one. */
  readonly incarnation: number | undefined;
}

export class Discovery {
  /** The connected peers. */
  readonly nodeByMember = new Map<MemberId, NodeId>();
  readonly memberByNode = new Map<NodeId, MemberId>();
  /** Null unless this node is waiting to form or join its first cluster. */
  bootstrap: Bootstrap | null = null;
  /** Whether `pollPeers` has a new list. */
  hasPeerChanges = false;
  readonly #host: DiscoveryHost;
  readonly #effects: DiscoveryEffects;
  /** Peer addresses learned from greetings. Each is used until that peer registers. */
  readonly #unregisteredPeers = new Map<NodeId, UnregisteredPeer>();
  #greetAt = 0;
  /** Null after a node or a connection has changed. */
  #disconnected: readonly NodeId[] | null = null;

  constructor(host: DiscoveryHost, effects: DiscoveryEffects) {
    this.#host = host;
    this.#effects = effects;
  }

  onPeerUp(node: NodeId, member: MemberId): void {
    if (!this.isCopy(node, member)) this.nodeByMember.set(member, node);
    this.memberByNode.set(node, member);
    this.#greetAt = 0;
    this.#disconnected = null;
  }

  /** Whether the node runs on a copy of another node's data directory. */
  isCopy(node: NodeId, member: MemberId): boolean {
    const { image } = this.#host;
    if (image.nodeOf(node)?.memberId === member) return false;
    return (
      (this.nodeByMember.get(member) ?? node) !== node ||
      findDiskConflict(image, node, member) !== null
    );
  }

  /** Returns the node's member ID if it was connected. */
  onPeerDown(node: NodeId): MemberId | undefined {
    const member = this.memberByNode.get(node);
    this.memberByNode.delete(node);
    this.bootstrap?.onDisconnect(node);
    this.#disconnected = null;
    if (member === undefined || this.nodeByMember.get(member) !== node) return undefined;
    this.nodeByMember.delete(member);
    return member;
  }

  /** The registered nodes that `self` has no connection to. Returns the same array until a change. */
  disconnected(self: NodeId): readonly NodeId[] {
    this.#disconnected ??= Array.from(this.#host.image.nodes(), ({ node }) => node).filter(
      (node) => node !== self && !this.memberByNode.has(node),
    );
    return this.#disconnected;
  }

  /** A registered address must not replace a newer one from that peer's own greeting. */
  onRedirect(controller: PeerEndpoint): void {
    const known = this.#host.image.nodeOf(controller.node);
    if (known?.peerHost !== controller.host || known.peerPort !== controller.port)
      this.addPeer(controller);
  }

  /** Adds a peer that is not registered or has changed its address. */
  addPeer({ node, host, port }: PeerEndpoint): void {
    const incarnation = this.#host.image.nodeOf(node)?.incarnation;
    this.#unregisteredPeers.set(node, { node, host, port, incarnation });
    this.hasPeerChanges = true;
  }

  /** Returns the peers that `self` should connect to. */
  pollPeers(self: NodeId): PeerEndpoint[] {
    const { image } = this.#host;
    this.hasPeerChanges = false;
    this.#disconnected = null;
    const known: PeerEndpoint[] = [];
    for (const { node, peerHost: host, peerPort: port } of image.nodes())
      if (node !== self && port > 0) known.push({ node, host, port });
    for (const { node, host, port, incarnation } of this.#unregisteredPeers.values())
      if (image.nodeOf(node)?.incarnation === incarnation) known.push({ node, host, port });
      else this.#unregisteredPeers.delete(node);
    return known;
  }

  /** Greets the peers if that is due. Returns the new cluster once the bootstrap servers agree. */
  greet(now: number, raft: Raft | null, isReplacement: boolean): Origin | null {
    const { address } = this.#host;
    // A node that is the only bootstrap server has no peer to wait for.
    if (now < this.#greetAt || (this.memberByNode.size === 0 && this.bootstrap === null))
      return null;
    if (raft !== null && this.#hasControllerAddress(raft)) return null;
    this.#greetAt = now + announceIntervalMs;
    const { clusterId, seen } = this.bootstrap?.greeting() ?? { clusterId: "", seen: [] };
    const greeting: Greeting = { kind: "greeting", ...address, clusterId, seen, isReplacement };
    for (const node of this.memberByNode.keys()) this.#effects.send(node, greeting);
    return this.bootstrap?.agreedOrigin() ?? null;
  }

  /** A node that has missed the controller's registration receives from it, but cannot respond. */
  #hasControllerAddress({ leader, role }: Raft): boolean {
    const { image } = this.#host;
    if (leader === null) return false;
    if (role === "leader") return image.nodeCount > 0;
    return (
      this.nodeByMember.has(leader) ||
      [...image.nodes()].some(({ memberId }) => memberId === leader)
    );
  }

  /** `origin` is how this node's cluster began, if its journal still says so. */
  onGreeting(from: NodeId, greeting: Greeting, raft: Raft | null, origin: Origin | null): void {
    const member = this.memberByNode.get(from);
    // A response needs an outbound connection, so open one first.
    if (member === undefined) return this.addPeer({ ...greeting, node: from });
    if (this.bootstrap !== null) return this.bootstrap.onGreeting(from, member, greeting);
    if (raft === null) return;
    // The removal must have committed, because the remedy is to discard its data.
    const isRemoved =
      raft.configuration.removed.includes(member) &&
      raft.appliedMetadata.configuration.removed.includes(member);
    if (isRemoved) return this.#effects.send(from, { kind: "removed", member });
    this.#effects.stepRaft({ kind: "member-connected", member });
    const initial = origin?.configuration ?? emptyConfiguration;
    const isInitialMember = [...initial.voters, ...initial.learners].includes(member);
    const isBootstrapping = isInitialMember && greeting.clusterId !== "";
    if (!isBootstrapping && raft.role !== "leader") return this.#redirectToController(from);
    // Before it becomes a learner, so that a rejected node leaves no trace.
    const { image } = this.#host;
    const reason =
      findDiskConflict(image, from, member) ??
      (greeting.isReplacement ? null : findReplacementConflict(image, from, member));
    if (reason !== null) return this.#effects.send(from, { kind: "node-rejected", member, reason });
    if (!isInitialMember) this.#admit(raft, member);
    if (greeting.clusterId === "") return;
    const clusterId = origin?.clusterId ?? this.#host.image.clusterId;
    const configuration = isInitialMember ? initial : emptyConfiguration;
    this.#effects.send(from, { kind: "invitation", clusterId, configuration });
  }

  /** Only the controller admits members, and it may not be one of the node's bootstrap servers. */
  #redirectToController(to: NodeId): void {
    const { leader, image } = this.#host;
    const known = leader === null ? undefined : image.nodeOf(leader);
    if (known === undefined || known.peerPort === 0 || leader === to) return;
    const { node, peerHost: host, peerPort: port } = known;
    this.#effects.send(to, { kind: "redirect", node, host, port });
  }

  /** Adds a new member as a learner. */
  #admit(raft: Raft, member: MemberId): void {
    const { voters, learners, outgoing } = raft.configuration;
    if ([...voters, ...learners, ...outgoing].includes(member)) return;
    this.#effects.stepRaft({ kind: "change", request: 0, voters, learners: [...learners, member] });
  }
}
