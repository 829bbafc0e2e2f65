import { expect, test } from "bun:test";
import { LoginRequiredError, TlsMismatchError } from "./errors.ts";
import { Network, networkOptionsOf } from "./network.ts";

test("client: a bootstrap option that is not a list of addresses is named in the error", () => {
  for (const bootstrap of ["127.0.0.1:9092", undefined, []]) {
    const options = networkOptionsOf({ bootstrap: bootstrap as never });
    expect(() => new Network(options)).toThrow("bootstrap must be an array");
  }
});

test("network: a new client believes that its settings are wrong once the same node has said so twice", async () => {
  const [first, second] = ["127.0.0.1:9092", "127.0.0.2:9092"];
  const network = new Network(networkOptionsOf({ bootstrap: [first, second] }));
  const outcomeAfter = (...errors: Error[]) =>
    network
      .withRetries(() => {
        const error = errors.shift();
        return error === undefined ? Promise.resolve("connected") : Promise.reject(error);
      })
      .catch((error: unknown) => error);
  const noLogin = new LoginRequiredError(first);
  const noTls = (address: string) => new TlsMismatchError(address, "no-tls");

  expect(await outcomeAfter(noLogin)).toBe("connected");
  expect(await outcomeAfter(noTls(first), noTls(second))).toBe("connected");
  expect(await outcomeAfter(noLogin, noLogin)).toBe(noLogin);
  expect(await outcomeAfter(noTls(first), noTls(second), noTls(first))).toBeInstanceOf(
    TlsMismatchError,
  );
});
