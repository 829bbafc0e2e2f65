import { expect, test } from "bun:test";
import { Network, networkOptionsOf } from "./network.ts";

test("client: a bootstrap option that is not a list of addresses is named in the error", () => {
  for (const bootstrap of ["127.0.0.1:9092", undefined, []]) {
    const options = networkOptionsOf({ bootstrap: bootstrap as never });
    expect(() => new Network(options)).toThrow("bootstrap must be an array");
  }
});
