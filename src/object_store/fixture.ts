// Runs a backend against a server on loopback, with credentials that no library has to look for.

import { explainError, openStore, type StoreOptions } from "./object_store.ts";

/** Undefined removes a variable. */
export function setEnvironment(values: Record<string, string | undefined>): Disposable {
  const previous = Object.fromEntries(Object.keys(values).map((name) => [name, process.env[name]]));
  for (const [name, value] of Object.entries(values))
    if (value === undefined) delete process.env[name];
    else process.env[name] = value;
  return { [Symbol.dispose]: () => void setEnvironment(previous) };
}

/** Replaces the variables of all clouds by dummy credentials and `values`. */
export function useDummyCredentials(values: Record<string, string | undefined> = {}): Disposable {
  const own = Object.keys(process.env).filter((name) =>
    /^(AWS|AZURE|GOOGLE|GCLOUD|STORAGE_EMULATOR)_/.test(name),
  );
  return setEnvironment({
    ...Object.fromEntries(own.map((name) => [name, undefined])),
    AWS_ACCESS_KEY_ID: "id",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_EC2_METADATA_DISABLED: "true",
    AWS_CONFIG_FILE: "/nonexistent",
    AWS_SHARED_CREDENTIALS_FILE: "/nonexistent",
    AZURE_STORAGE_ACCOUNT: "account",
    AZURE_STORAGE_KEY: btoa("secret"),
    STORAGE_EMULATOR_HOST: "http://127.0.0.1:1",
    ...values,
  });
}

export function serveStore(url: string, fetch: (request: Request) => Response | Promise<Response>) {
  const server = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch });
  const options: StoreOptions = { url, endpoint: server.url.origin, region: null };
  return { options, [Symbol.asyncDispose]: () => server.stop(true) };
}

/** Returns the keys of the first page, or the error with its remedy. */
export async function tryListing(options: StoreOptions): Promise<string[] | string> {
  try {
    const store = await openStore(options);
    await store.logIn?.();
    const page = await store.list("a/", null, AbortSignal.timeout(60_000));
    return page.objects.map(({ key }) => key);
  } catch (error) {
    const { cause, remedy } = explainError(options, error);
    return `${cause}; ${remedy}`;
  }
}
