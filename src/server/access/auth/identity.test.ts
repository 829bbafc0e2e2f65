import { expect, test } from "bun:test";
import { anonymousIdentity, expiringIdentity, isResponseWithheld } from "./identity.ts";

test("identity: an ended login gets the result of a write, but no ACLs or other data", () => {
  const apis = ["Produce", "CreateAcls", "DeleteAcls", "DescribeAcls"];
  const expired = expiringIdentity("User:a", "OAUTHBEARER", 0);
  expect(apis.filter((api) => isResponseWithheld(expired, api))).toEqual([
    "DeleteAcls",
    "DescribeAcls",
  ]);
  expect(apis.filter((api) => isResponseWithheld(anonymousIdentity, api))).toEqual([]);
});
