// The two state machines of a node: `DataNode` on the data thread and `ControlNode` on the control
// thread.
//
// A step runs to completion, gets time and randomness from its inputs, and acts only through
// effects. An effect that depends on a write being durable is emitted by the step that reports the
// write.

export {
  type ControlEffects,
  type ControlInput,
  controlLimits,
  controlLimitsOf,
  ControlNode,
  type PeerEndpoint,
  encodeImage,
} from "../controller/controller.ts";
export { DataNode } from "./data.ts";
export { changesState, type GatewayApis, gatewayApiKeys, isWrite } from "../broker/apis.ts";
