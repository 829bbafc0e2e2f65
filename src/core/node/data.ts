// The state machine of the data thread. Each step consumes one input and emits effects. The server
// and the simulator run the same code.

import { assert } from "../../base/assert.ts";
import type { Effects, Input } from "../../base/node_contract.ts";
import type { Settings } from "../../base/settings.ts";
import { Broker } from "../broker/broker.ts";
import { handlerByKey, handleGatewayApi, ranges } from "../broker/apis.ts";

export class DataNode {
  readonly broker: Broker;

  constructor(settings: Settings) {
    this.broker = new Broker(settings, ranges);
  }

  step(input: Input, effects: Effects): void {
    this.broker.begin(effects);
    if (input.kind === "request" && input.call.apiKey < 0) {
      handleGatewayApi(this.broker, input.call);
    } else if (input.kind === "request") {
      const handler = handlerByKey[input.call.apiKey];
      assert(handler !== undefined, "listeners admit only supported APIs");
      handler.handle(this.broker, input.call);
    } else {
      this.broker.handle(input);
    }
    this.broker.end();
  }
}
