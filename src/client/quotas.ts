// Client quota administration (KIP-546).

import {
  entityOf,
  quotaChangeOf,
  type QuotaEntity,
  type QuotaKey,
} from "../contracts/access/quotas.ts";
import { apis } from "../wire/apis.ts";
import type { Network } from "./network.ts";
import { check } from "./responses.ts";

export interface EntityQuotas {
  readonly entity: QuotaEntity;
  /** Per node: bytes or connections per second, or percent of one thread. */
  readonly values: Partial<Record<QuotaKey, number>>;
}

export class Quotas {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  /** @throws KafkaError CLUSTER_AUTHORIZATION_FAILED */
  list(): Promise<readonly EntityQuotas[]> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.DescribeClientQuotas);
      const response = await connection.request(apis.DescribeClientQuotas, version, {
        components: [],
        strict: false,
      });
      check(response.errorCode, "", response.errorMessage);
      return (response.entries ?? []).map(({ entity, values }) => ({
        entity: entityOf(entity),
        values: Object.fromEntries(values.map(({ key, value }) => [key, value])),
      }));
    });
  }

  /**
   * Sets the given quotas, removes those that are null, and keeps the rest.
   * @throws KafkaError INVALID_REQUEST or CLUSTER_AUTHORIZATION_FAILED
   */
  alter(entity: QuotaEntity, values: Partial<Record<QuotaKey, number | null>>): Promise<void> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.AlterClientQuotas);
      const { entries } = await connection.request(apis.AlterClientQuotas, version, {
        entries: [quotaChangeOf(entity, values)],
        validateOnly: false,
      });
      for (const { errorCode, errorMessage } of entries) check(errorCode, "", errorMessage);
    });
  }
}
