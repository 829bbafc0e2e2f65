import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { MetadataFixture } from "../fixture.ts";
import { mutationQuotaLevel } from "./plan_features.ts";
import { planQuotas } from "./plan_quotas.ts";

test.each([
  [mutationQuotaLevel - 1, ErrorCode.INVALID_REQUEST],
  [mutationQuotaLevel, ErrorCode.NONE],
])("quotas: controller_mutation_rate waits for its feature level (%d)", (level, code) => {
  const { image } = new MetadataFixture();
  Object.defineProperty(image, "featureLevel", { value: level });
  const entity = [{ entityType: "user", entityName: "alice" }];
  const ops = [{ key: "controller_mutation_rate", value: 0.5, remove: false }];
  expect(planQuotas(image, [{ entity, ops }], false).outcome).toMatchObject({
    changes: [{ code }],
  });
});
