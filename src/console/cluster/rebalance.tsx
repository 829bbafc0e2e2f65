// Previews, starts, follows and cancels a rebalance.

import { useApi } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { bytes, count, plural } from "../ui/format.ts";
import { Action, Confirm, Form } from "../ui/forms.tsx";
import { Card, Loaded, Meter, Notice, State } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";

function PlanForm() {
  const preview = useApi("POST /v1/cluster/rebalance", { query: { dryRun: true } }, 0);
  const start = async () => {
    await request("POST /v1/cluster/rebalance");
    return "Started the rebalance";
  };
  const waitingFor = preview.data?.plan?.waitingFor;
  const notice = waitingFor && (
    <Notice tone="warn" title="Nothing can move yet">
      A rebalance first waits for {waitingFor}. It plans its moves only then.
    </Notice>
  );
  return (
    <Form
      verb="Start"
      notice={notice}
      isDisabled={!waitingFor && !preview.data?.plan?.moveCount}
      onSubmit={start}
    >
      <Loaded query={preview}>
        {({ plan }) =>
          plan?.waitingFor === null && (
            <>
              <p>
                {plan.moveCount === 0
                  ? "The cluster is already balanced."
                  : `The plan has ${plural(plan.moveCount, "move")} and copies ${bytes(plan.bytes)}.`}
              </p>
              <Card>
                <Table
                  label="Plan"
                  rows={plan.nodes}
                  keyOf={(row) => row.node}
                  columns={(column) => [
                    column.text("Node", (row) => `${row.node}`, 64),
                    column.text(
                      "Leaders",
                      ({ before, after }) => `${before.leaders} → ${after.leaders}`,
                    ),
                    column.optional(
                      column.text(
                        "Replicas",
                        ({ before, after }) => `${before.replicas} → ${after.replicas}`,
                      ),
                    ),
                    column.text(
                      "Size",
                      ({ before, after }) => `${bytes(before.bytes)} → ${bytes(after.bytes)}`,
                    ),
                  ]}
                />
              </Card>
            </>
          )
        }
      </Loaded>
    </Form>
  );
}

export function Rebalance() {
  const status = useApi("GET /v1/cluster/rebalance", {}, 1000);
  const cancel = async () => {
    await request("DELETE /v1/cluster/rebalance");
    return "Stopped the rebalance";
  };
  const actions =
    status.data?.state === "running" ? (
      <Confirm verb="Stop" subject="the rebalance" onSubmit={cancel}>
        Finished moves are kept, and unfinished ones are reverted.
      </Confirm>
    ) : (
      <Action label="Rebalance" class="primary" kind="wide">
        <PlanForm />
      </Action>
    );
  return (
    <Card
      title="Rebalancing"
      note="Evens out leaders and bytes across the nodes."
      actions={status.data && actions}
    >
      <Loaded query={status}>
        {({ state, movesDone, movesTotal, bytesDone, bytesTotal, waitingFor }) =>
          state !== "idle" && (
            <>
              <div class="row padded">
                <State value={state} />
                <div class="grow">
                  {movesTotal === 0 ? (
                    <span class="muted">
                      {state === "running" ? "No plan yet" : "Nothing was moved"}
                    </span>
                  ) : (
                    <Meter
                      value={movesDone}
                      max={movesTotal}
                      label={`${count(movesDone)} of ${plural(movesTotal, "move")} · ${bytes(bytesDone)} of ${bytes(bytesTotal)}`}
                    />
                  )}
                </div>
              </div>
              {waitingFor && (
                <Notice tone="warn" title="Waiting">
                  The rebalance waits for {waitingFor}.
                </Notice>
              )}
            </>
          )
        }
      </Loaded>
    </Card>
  );
}
