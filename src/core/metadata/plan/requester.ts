// A node can be paused, or behind on the metadata, when it accepts a change to users or ACLs. So the
// controller checks the client again, as Kafka's does for a forwarded request (KIP-590).

import { ErrorCode } from "../../../base/error_code.ts";
import { clusterResource, Denial } from "../../../contracts/access/acls.ts";
import type { CommandResult, Requester } from "../../../contracts/host/commands.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import type { ClusterImage } from "../image/image.ts";

export const loggedOut: CommandResult = {
  code: ErrorCode.SASL_AUTHENTICATION_FAILED,
  message: "the login ended before this change was made",
};

export function requesterOf(image: ClusterImage, { principal, clientAddress }: Caller): Requester {
  const credentials = image.users.get(principal.slice("User:".length))?.credentials ?? [];
  const credentialsId = credentials.map(({ storedKey }) => storedKey.subarray(0, 8).join()).join();
  return { principal, clientAddress, credentialsId };
}

/** Whether the requester's SCRAM user is deleted in this image, or has other credentials. */
export function hasOtherCredentials(image: ClusterImage, requester: Requester): boolean {
  const { credentialsId } = requester;
  return credentialsId !== "" && credentialsId !== requesterOf(image, requester).credentialsId;
}

/** Returns null if the requester may change users and ACLs. */
export function validateRequester(image: ClusterImage, requester: Requester): CommandResult | null {
  if (hasOtherCredentials(image, requester)) return loggedOut;
  const action = ["Alter", "Cluster", clusterResource] as const;
  if (image.authorizer.isAllowed(requester, ...action)) return null;
  const { code, message } = new Denial(requester.principal, action);
  return { code, message };
}
