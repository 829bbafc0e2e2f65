// ACL administration (KIP-140). All methods throw a KafkaError with SECURITY_DISABLED if the cluster
// does not enforce ACLs, or CLUSTER_AUTHORIZATION_FAILED.

import type { Acl, AclFilter } from "../contracts/access/acls.ts";
import { deletedAcls, describedAcls, encodeAcl, encodeFilter } from "../wire/acls.ts";
import { apis } from "../wire/apis.ts";
import type { Network } from "./network.ts";
import { check } from "./responses.ts";

export class Acls {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  /** An omitted field of the filter matches any value. */
  list(filter: Partial<AclFilter> = {}): Promise<readonly Acl[]> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.DescribeAcls);
      const response = await connection.request(apis.DescribeAcls, version, encodeFilter(filter));
      check(response.errorCode, "", response.errorMessage);
      return describedAcls(response);
    });
  }

  /** Succeeds for ACLs that already exist. If one is invalid, the others are still created. */
  create(acls: readonly Acl[]): Promise<void> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.CreateAcls);
      const { results } = await connection.request(apis.CreateAcls, version, {
        creations: acls.map(encodeAcl),
      });
      for (const { errorCode, errorMessage } of results) check(errorCode, "", errorMessage);
    });
  }

  /** Deletes and returns the ACLs that match any of the filters. */
  delete(filters: readonly Partial<AclFilter>[]): Promise<readonly Acl[]> {
    return this.#network.atController(async (connection) => {
      const version = connection.versionOf(apis.DeleteAcls);
      const response = await connection.request(apis.DeleteAcls, version, {
        filters: filters.map(encodeFilter),
      });
      for (const { errorCode, errorMessage } of response.filterResults)
        check(errorCode, "", errorMessage);
      return deletedAcls(response);
    });
  }
}
