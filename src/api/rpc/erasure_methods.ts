// The RPC methods Erase and GetErasure.

import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { describeErasure, eraseKeys } from "../../admin/admin.ts";
import { checkNoExpectedOffset, keyHeader } from "../gateway/conditions.ts";
import { erasureHostOf } from "../gateway/erasures.ts";
import type { Session } from "../gateway/session.ts";
import {
  type EraseRequest,
  type EraseResponse,
  EraseResponseSchema,
  ErasureState,
  type GetErasureRequest,
  type GetErasureResponse,
  GetErasureResponseSchema,
} from "./pyralog.gen.ts";

const states = {
  none: ErasureState.NONE,
  hidden: ErasureState.HIDDEN,
  removed: ErasureState.REMOVED,
  erased: ErasureState.ERASED,
} as const;

export async function erase(
  session: Session,
  { topic, keys }: EraseRequest,
  metadata: Headers,
): Promise<EraseResponse> {
  session.authorize("Write", "Topic", topic);
  session.authorize("Delete", "Topic", topic);
  session.reportsChange = true;
  session.throttle.admit("request_percentage");
  checkNoExpectedOffset(metadata);
  const host = erasureHostOf(session, session.topic(topic), metadata.get(keyHeader));
  return create(EraseResponseSchema, { canceledCount: await eraseKeys(host, keys) });
}

export async function getErasure(
  session: Session,
  { topic, key }: GetErasureRequest,
): Promise<GetErasureResponse> {
  session.throttle.admit("request_percentage");
  const host = erasureHostOf(session, session.topic(topic));
  const { state, waitsFor, requestedAt, deadline } = await describeErasure(host, key);
  return create(GetErasureResponseSchema, {
    state: states[state],
    waitsFor: waitsFor ?? "",
    ...(requestedAt !== null && { requestedAt: timestampFromMs(requestedAt) }),
    ...(deadline !== null && { deadline: timestampFromMs(deadline) }),
  });
}
