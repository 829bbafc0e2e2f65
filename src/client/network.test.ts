import { expect, test } from "bun:test";
import { LoginRequiredError } from "./errors.ts";
import { Network, networkOptionsOf } from "./network.ts";

test("client: a bootstrap option that is not a list of addresses is named in the error", () => {
  for (const bootstrap of ["127.0.0.1:9092", undefined, []]) {
    const options = networkOptionsOf({ bootstrap: bootstrap as never });
    expect(() => new Network(options)).toThrow("bootstrap must be an array");
  }
});

test("network: a new client believes that it needs a login only after two attempts in a row", async () => {
  const network = new Network(networkOptionsOf({ bootstrap: ["127.0.0.1:9092"] }));
  const failing = (times: number) => {
    let count = 0;
    const error = new LoginRequiredError("127.0.0.1:9092");
    return () => ((count += 1) <= times ? Promise.reject(error) : Promise.resolve(count));
  };
  expect(await network.withRetries(failing(1))).toBe(2);
  const outcome = await network.withRetries(failing(2)).catch((error: unknown) => error);
  expect(outcome).toBeInstanceOf(LoginRequiredError);
});
