// Stops a simulated node as SIGTERM does, with the production steps of src/server/process/shutdown.ts.

import { shutDown } from "../../../src/server/process/shutdown.ts";
import type { SimNode } from "./node.ts";

/** What src/server uses after a signal. */
const stallMs = 1000;
const proposalDrainMsMax = 1000;

/** Does nothing unless the node is serving. The process exits a few milliseconds or seconds later. */
export function stopCleanly(node: SimNode): void {
  if (node.process === null || !node.isReady || node.process.data.isStopping) return;
  const { control, data } = node.process;
  const { clock } = node.cluster;
  data.isStopping = true;
  function* stop(): Generator<void> {
    control.post({ kind: "stopping" });
    yield* shutDown(
      {
        broker: data.node.broker,
        now: () => node.nowMs,
        input: (input) => data.step(input),
        stopAccepting: () => {},
        finishRequests: () => {
          data.isFinishing = true;
          return !data.connections.some(({ isWriting }) => isWriting);
        },
        hasProducers: () => data.connections.some(({ hasProduced }) => hasProduced),
        reopen: () => {
          data.isFinishing = false;
          for (const connection of data.connections) connection.reopen?.();
        },
        confirmResponses: () => {},
        isConfirming: () => false,
        closeClients: () => {},
        log: (event, fields) => node.log("info", event, fields),
      },
      stallMs,
    );
    control.post({ kind: "leave" });
    const deadline = clock.now + proposalDrainMsMax;
    do yield;
    while (!control.core.isIdle && data.node.broker.hasController && clock.now < deadline);
    node.log("info", "stopped", {});
    node.crash();
  }
  const steps = stop();
  const advance = (): void => {
    if (steps.next().done !== true) data.loop.schedule(2, advance);
  };
  data.loop.schedule(0, advance);
}
