// Manages SCRAM users (KIP-554). The password is salted here and never sent.

import type { RequestOf } from "../../proto/schema.ts";
import {
  findScramMechanism,
  scramIterations,
  scramMechanisms,
  scramSaltBytes,
} from "../contracts/access/sasl.ts";
import { apis } from "../wire/apis.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network.ts";
import { check, firstEntry } from "./responses.ts";

type AlterRequest = RequestOf<typeof apis.AlterUserScramCredentials>;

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

  async #alter(request: AlterRequest): Promise<void> {
    try {
      await this.#send(request);
    } catch (error) {
      if (!(error instanceof KafkaError && error.codeName === "DUPLICATE_RESOURCE")) throw error;
      // Apache Kafka accepts only one change per user in a request.
      for (const each of request.deletions) await this.#send({ deletions: [each], upsertions: [] });
      for (const each of request.upsertions)
        await this.#send({ deletions: [], upsertions: [each] });
    }
  }

  #send(request: AlterRequest): Promise<void> {
    return this.#network.atController(async (connection) => {
      const api = apis.AlterUserScramCredentials;
      const { results } = await connection.request(api, connection.versionOf(api), request);
      for (const { user, errorCode, errorMessage } of results)
        check(errorCode, `user ${user}`, errorMessage);
    });
  }
}
