import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { MetadataFixture } from "../fixture.ts";
import { featureLevelMax } from "./plan_features.ts";

test.each([
  [
    featureLevelMax - 1,
    ErrorCode.INVALID_UPDATE_VERSION,
    expect.stringContaining("cannot be lowered"),
  ],
  [featureLevelMax, ErrorCode.NONE, null],
  [
    featureLevelMax + 1,
    ErrorCode.INVALID_UPDATE_VERSION,
    expect.stringContaining("upgrade the controller"),
  ],
  [featureLevelMax + 2, ErrorCode.INVALID_UPDATE_VERSION, expect.stringContaining("remove node 1")],
])("features: a request for level %d leaves the level unchanged", (level, code, message) => {
  const fixture = new MetadataFixture();
  fixture.start(1, { featureLevelMax: featureLevelMax + 1 });
  expect(fixture.run({ kind: "update-features", level, validateOnly: false }).result).toEqual({
    code,
    message,
  });
  expect(fixture.image.featureLevel).toBe(featureLevelMax);
});

test("features: a node below the finalized level cannot register", () => {
  const fixture = new MetadataFixture();
  fixture.start(2, { featureLevelMax: featureLevelMax - 1 });
  expect(fixture.image.nodeCount).toBe(1);
});
