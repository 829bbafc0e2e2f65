// Manages SCRAM users (KIP-554). The password is salted here and never sent.

import type { RequestOf } from "../../proto/schema.ts";
import {
  findScramMechanism,
  scramIterations,
  scramMechanisms,
  scramSaltBytes,
} from "../base/sasl.ts";
import { apis } from "../wire/apis.ts";
import type { Network } from "./network.ts";
import { check, firstEntry } from "./responses.ts";

export interface User {
  readonly name: string;
  readonly mechanisms: readonly { readonly mechanism: string; readonly iterations: number }[];
}

export class Users {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  async list(): Promise<readonly User[]> {
    return (await this.#describe(null)).map(({ user, credentialInfos }) => ({
      name: user,
      mechanisms: credentialInfos.map(({ mechanism, iterations }) => ({
        mechanism: findScramMechanism(mechanism)?.name ?? "UNKNOWN",
        iterations,
      })),
    }));
  }

  /** Creates the user or changes its password, for both SCRAM mechanisms at once. */
  async setPassword(name: string, password: string): Promise<void> {
    const { saltPassword } = await import("./sasl.ts");
    const iterations = scramIterations.default;
    const upsertions = scramMechanisms.map(async (mechanism) => {
      const salt = crypto.getRandomValues(new Uint8Array(scramSaltBytes));
      const saltedPassword = await saltPassword(mechanism, password, salt, iterations);
      return { name, mechanism: mechanism.code, iterations, salt, saltedPassword };
    });
    await this.#alter({ deletions: [], upsertions: await Promise.all(upsertions) });
  }

  /** @throws KafkaError RESOURCE_NOT_FOUND if there is no such user. */
  async delete(name: string): Promise<void> {
    const found = firstEntry(await this.#describe([{ name }]), `user ${name}`);
    check(found.errorCode, `user ${name}`, found.errorMessage);
    const deletions = found.credentialInfos.map(({ mechanism }) => ({ name, mechanism }));
    await this.#alter({ deletions, upsertions: [] });
  }

  #describe(users: readonly { readonly name: string }[] | null) {
    return this.#network.atController(async (connection) => {
      const api = apis.DescribeUserScramCredentials;
      const response = await connection.request(api, connection.versionOf(api), { users });
      check(response.errorCode, "users", response.errorMessage);
      return response.results;
    });
  }

  #alter(request: RequestOf<typeof apis.AlterUserScramCredentials>): Promise<void> {
    return this.#network.atController(async (connection) => {
      const api = apis.AlterUserScramCredentials;
      const { results } = await connection.request(api, connection.versionOf(api), request);
      for (const { user, errorCode, errorMessage } of results)
        check(errorCode, `user ${user}`, errorMessage);
    });
  }
}
