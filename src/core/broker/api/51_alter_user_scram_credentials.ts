// AlterUserScramCredentials (51), v0: sets and deletes SCRAM credentials. Unlike in Kafka, one request
// may change both mechanisms of a user, so that a password changes atomically.
//
// Errors per user: UNACCEPTABLE_CREDENTIAL, UNSUPPORTED_SASL_MECHANISM, DUPLICATE_RESOURCE,
// RESOURCE_NOT_FOUND, POLICY_VIOLATION (too many users), REQUEST_TIMED_OUT.

import type {
  AlterUserScramCredentialsRequest as Request,
  AlterUserScramCredentialsResponse as Response,
} from "../../../../proto/kafka/51_alter_user_scram_credentials.ts";
import { elementAt } from "../../../base/arrays.ts";
import type { CommandResult, UserChange } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { scramSaltBytesMax, userNameCharsMax, usersPerRequestMax } from "../../../limits/limits.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  findScramMechanism,
  type ScramCredential,
  scramIterations,
} from "../../../contracts/access/sasl.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { duplicatesOf, mergeResults } from "./admin.ts";

type Alteration = Request["deletions" | "upsertions"][number];

const tooManyUsers = {
  code: ErrorCode.POLICY_VIOLATION,
  message: `change at most ${usersPerRequestMax} users at once`,
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { deletions, upsertions } = call.request;
  const byUser = Map.groupBy<string, Alteration>([...deletions, ...upsertions], ({ name }) => name);
  const names = [...byUser.keys()];
  const changes = [...byUser].map(([name, alterations]) =>
    byUser.size > usersPerRequestMax ? tooManyUsers : changeOf(broker, name, alterations),
  );
  const errors = changes.map((change) => ("code" in change ? change : null));
  const users = changes.filter((change) => "name" in change);
  const reply = (planned: readonly CommandResult[]): void => {
    const results = mergeResults(errors, planned).map(({ code, message }, i) => ({
      user: elementAt(names, i),
      errorCode: code,
      errorMessage: message,
    }));
    broker.reply(call, { throttleTimeMs: 0, results });
  };
  if (users.length === 0) return reply([]);
  broker.clientProposals.propose(call, { kind: "alter-users", users }, (outcome) =>
    reply(outcome.kind === "rejected" ? users.map(() => outcome.result) : outcome.changes),
  );
}

function unacceptable(message: string): CommandResult {
  return { code: ErrorCode.UNACCEPTABLE_CREDENTIAL, message };
}

function changeOf(
  broker: Broker,
  name: string,
  alterations: readonly Alteration[],
): UserChange | CommandResult {
  if (name === "" || name.length > userNameCharsMax)
    return unacceptable(`a user name must have 1 to ${userNameCharsMax} characters`);
  if (duplicatesOf(alterations.map(({ mechanism }) => mechanism)).size > 0)
    return { code: ErrorCode.DUPLICATE_RESOURCE, message: "the credential is listed twice" };
  const credentials: ScramCredential[] = [];
  const deletions: number[] = [];
  for (const alteration of alterations) {
    const mechanism = findScramMechanism(alteration.mechanism);
    if (mechanism === undefined)
      return { code: ErrorCode.UNSUPPORTED_SASL_MECHANISM, message: "unknown SCRAM mechanism" };
    if (!("salt" in alteration)) {
      deletions.push(mechanism.code);
      continue;
    }
    const { iterations, salt, saltedPassword } = alteration;
    const { min, max } = scramIterations;
    if (iterations < min || iterations > max)
      return unacceptable(`iterations must be between ${min} and ${max}`);
    if (salt.byteLength === 0 || salt.byteLength > scramSaltBytesMax)
      return unacceptable(`the salt must have 1 to ${scramSaltBytesMax} bytes`);
    if (saltedPassword.byteLength !== mechanism.keyBytes)
      return unacceptable(`the salted password must have ${mechanism.keyBytes} bytes`);
    const keys = broker.effects.scramKeys(mechanism, saltedPassword);
    credentials.push({
      mechanism: mechanism.code,
      iterations,
      salt: new Uint8Array(salt),
      ...keys,
    });
  }
  return { name, credentials, deletions };
}

export const alterUserScramCredentials = defineHandler("AlterUserScramCredentials", handle);
