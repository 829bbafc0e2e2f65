// The key that signs links (ADR 170). The proposer supplies the secret, because the core's random
// numbers are predictable.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Command, CommandResult } from "../../../contracts/host/commands.ts";
import type { MetadataView } from "../image/metadata_view.ts";
import { linksLevel } from "./plan_features.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

/** Returns an error while the cluster can still be rolled back to a version without links. */
export function validateLinksLevel({ featureLevel }: MetadataView): CommandResult | null {
  if (featureLevel >= linksLevel) return null;
  return errorResult(
    ErrorCode.UNSUPPORTED_VERSION,
    `links need feature level ${linksLevel}, but the cluster is at level ${featureLevel}; upgrade all nodes and run "pyralog cluster upgrade finalize"`,
  );
}

/** Several nodes may propose the first key at the same time. The first one wins. */
export function planLinkKey(
  image: MetadataView,
  { kind, secret, replaces }: Extract<Command, { kind: "set-link-key" }>,
): Plan {
  const error = validateLinksLevel(image);
  const { generation } = image.linkKey;
  const isChange = error === null && (replaces || generation === 0);
  return {
    records: isChange ? [{ kind: "link-key", generation: generation + 1, secret }] : [],
    outcome: { kind, result: error ?? success },
  };
}
