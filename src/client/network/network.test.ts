import { expect, test } from "bun:test";
import { Client } from "../client.ts";
import { LoginRequiredError, TlsMismatchError } from "../errors.ts";
import { Network, networkOptionsOf } from "./network.ts";

test("network: a new client believes that its settings are wrong once the same node has said so twice", async () => {
  const first = "127.0.0.1:9092";
  const second = "127.0.0.2:9092";
  const outcomeAfter = (...errors: Error[]) =>
    new Network(networkOptionsOf({ bootstrap: [first, second] }))
      .withRetries(() => {
        const error = errors.shift();
        return error === undefined ? Promise.resolve("connected") : Promise.reject(error);
      })
      .catch((error: unknown) => error);
  const noLogin = () => new LoginRequiredError(first);
  const noTls = (address: string) => new TlsMismatchError(address, "no-tls");

  expect(await outcomeAfter(noLogin())).toBe("connected");
  expect(await outcomeAfter(noTls(first), noTls(second))).toBe("connected");
  expect(await outcomeAfter(noLogin(), noLogin())).toBeInstanceOf(LoginRequiredError);
  expect(await outcomeAfter(noTls(first), noTls(second), noTls(first))).toBeInstanceOf(
    TlsMismatchError,
  );
});

test("network: a new client's consumer retries if the node crashes during the TLS handshake", async () => {
  using node = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: { data: (): void => node.stop(true) },
  });
  await using client = new Client({ bootstrap: [`127.0.0.1:${node.port}`], tls: true });
  const retried = Promise.withResolvers<Error>();
  const consumer = client.consumer([{ topic: "orders" }], { onRetry: retried.resolve });
  expect(await Promise.race([retried.promise, consumer.start()])).toBeInstanceOf(TlsMismatchError);
});
