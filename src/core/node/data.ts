// The state machine of the data thread. Each step consumes one input and emits effects. The server
// and the simulator run the same code.

import { assert } from "../../base/assert.ts";
import type { Effects, Input, Call } from "../../contracts/host/node_contract.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { Broker } from "../broker/broker.ts";
import { handlerByKey, handleGatewayApi, ranges, rulesByKey } from "../broker/apis.ts";

export class DataNode {
  readonly broker: Broker;

  constructor(settings: Settings) {
    this.broker = new Broker(settings, ranges, rulesByKey, (call) => this.#execute(call));
  }

  /** Whether messages to other nodes wait for an `end-of-turn` input. */
  get isTurnOpen(): boolean {
    return this.broker.partitions.peers.isTurnOpen;
  }

  step(input: Input, effects: Effects): void {
    this.broker.begin(effects);
    if (input.kind !== "request") this.broker.handle(input);
    else this.#execute(input.call);
    this.broker.end();
  }

  #execute(call: Call): void {
    if (!this.broker.access.admit(call)) return;
    if (call.apiKey < 0) return handleGatewayApi(this.broker, call);
    const handler = handlerByKey[call.apiKey];
    assert(handler !== undefined, "listeners admit only supported APIs");
    handler.handle(this.broker, call);
  }
}
