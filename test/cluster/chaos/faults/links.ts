// Faults that change the machines' links. They need a preset with `hasNamespaces`. The workloads' host
// has no delay of its own, so it is half as far from each machine.

import { ok } from "node:assert/strict";
import { linkFor } from "../../../harness/network/emulated_links.ts";
import type { Member } from "../cluster/members.ts";
import { report, waitFor } from "../tasks.ts";
import type { Fault, Round } from "../workload.ts";

/** What health reports about a link that delivers nothing. */
export const missingLinkCodes = ["peer-unreachable", "node-isolated"];

export const linkFaults = {
  // A distance stays until the next one, and is no failure.
  zones: (round) => moveApart(round, { roundTripMs: 2 }),
  regions: (round) => moveApart(round, { roundTripMs: 65, lossRatio: 0.01 }),
  continents: (round) => moveApart(round, { roundTripMs: 150 }),

  /** One machine gets 2 Mbit/s, and needs 8 s for a burst. Health must call its link slow, not missing. */
  async "slow-link"({ access, members, random, plan, announce }) {
    // Node 1 reports the health.
    const victim = random.pick(members.except([members.of(1)]));
    const host = hostOf(victim);
    const { link } = host;
    const name = `burst-${random.below(1e9)}`;
    await access.admin.createTopic({ name, partitions: 5, replicas: members.all.length });
    announce([victim]);
    host.setLink({ ...link, bitsPerSecond: 2e6 });
    const burst = access.fill(name, 200, 10_000);
    const hasWarning = async (): Promise<unknown> => {
      const { reasons, warnings } = await access.health();
      const wrong = reasons.find(({ code }) => missingLinkCodes.includes(code));
      ok(wrong === undefined, `every link works, but ${wrong?.message}`);
      const warning = warnings.find(({ code }) => code === "slow-link");
      if (warning !== undefined) report(`  ${warning.message}`);
      return warning !== undefined || reasons;
    };
    await waitFor("health warns of the slow link", hasWarning, plan.recoveryMsMax);
    await burst;
    host.setLink(link);
  },
} satisfies Record<string, Fault>;

function hostOf({ namespace }: Member) {
  ok(namespace !== undefined, "this fault needs a preset with namespaces");
  return namespace;
}

async function moveApart(round: Round, path: Parameters<typeof linkFor>[0]): Promise<void> {
  const { access, members, plan } = round;
  for (const member of members.all) hostOf(member).setLink(linkFor(path));
  await Bun.sleep(plan.sizes.distanceMs ?? 10_000);
  await waitFor(
    "every node reports the round trip to every other",
    async () => {
      const links = (await access.health()).nodes.flatMap((node) => node.links);
      const measured = links.filter(({ roundTripMs }) => roundTripMs >= 0.8 * path.roundTripMs);
      if (measured.length < members.all.length * (members.all.length - 1)) return links;
      const roundTrips = links.map(({ roundTripMs }) => Math.round(roundTripMs));
      const ratio = Math.max(...links.map(({ retransmittedRatio }) => retransmittedRatio));
      report(
        `  round trips of ${Math.min(...roundTrips)} to ${Math.max(...roundTrips)} ms, up to ${(100 * ratio).toFixed(1)}% retransmitted`,
      );
      return true;
    },
    plan.recoveryMsMax,
  );
}
