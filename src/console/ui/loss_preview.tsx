// What the node's dry run says about a destructive action, in the sentences that the CLI prints.

import type { Query } from "../api/queries.ts";
import { sentence } from "../api/wording.ts";
import { Loaded, Notice } from "./layout.tsx";

export function LossPreview(props: {
  readonly query: Query<{ readonly summary: readonly string[] } | null>;
}) {
  return (
    <Loaded query={props.query}>
      {(loss) =>
        loss && (
          <Notice tone="warn" title="What this does">
            <ul>
              {loss.summary.map((line) => (
                <li key={line}>{sentence(line).replace(/\.?$/, ".")}</li>
              ))}
            </ul>
          </Notice>
        )
      }
    </Loaded>
  );
}
