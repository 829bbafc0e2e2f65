// Clients for the object stores of tiered storage. Each backend and its libraries load on first use.

import { fileURLToPath } from "node:url";
import { type ObjectStore, StoreError, type StoreOptions } from "./contract.ts";

export {
  type ObjectEntry,
  type ObjectPage,
  type ObjectStore,
  StoreError,
  type StoreOptions,
} from "./contract.ts";

const credentialSources: Readonly<Record<string, string>> = {
  "s3:": "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE or the IAM role",
  "az:": "AZURE_STORAGE_CONNECTION_STRING, AZURE_STORAGE_KEY or the Entra ID identity",
  "gs:": "GOOGLE_APPLICATION_CREDENTIALS or the attached service account",
};

/** Makes no request. Keys are relative to the path of the URL. */
export async function openStore(options: StoreOptions): Promise<ObjectStore> {
  const { protocol, hostname: bucket, pathname } = new URL(options.url);
  const path = decodeURIComponent(pathname).replace(/\/*$/, "/").slice(1);
  if (protocol === "s3:") return below(path, (await import("./s3.ts")).openS3(bucket, options));
  if (protocol === "az:")
    return below(path, await (await import("./azure.ts")).openAzure(bucket, options));
  if (protocol === "gs:") return below(path, (await import("./gcs.ts")).openGcs(bucket, options));
  const { openDirectory } = await import("./directory.ts");
  return openDirectory(fileURLToPath(options.url), { fullFsync: options.fullFsync ?? true });
}

/** Names the setting, says what went wrong and what to check. */
export function explainError({ url }: StoreOptions, error: unknown): string {
  const status = error instanceof StoreError ? error.status : 0;
  const credentials = credentialSources[new URL(url).protocol];
  // A query string may be a signature.
  const cause = (error instanceof Error ? error.message : String(error)).replace(
    /\?\S+|\n.*/gs,
    "",
  );
  let advice = "check storage.remote.endpoint, storage.remote.region and the service's status";
  if (credentials === undefined) advice = "check that the directory exists and is writable";
  else if (status === 404) advice = "create the bucket or correct the setting";
  else if (status === 401 || status === 403)
    advice = `check ${credentials}, and the bucket's permissions`;
  return `storage.remote.url (${url}): ${cause}; ${advice}`;
}

function below(path: string, store: ObjectStore): ObjectStore {
  return {
    put: (key, ...rest) => store.put(path + key, ...rest),
    get: (key, ...rest) => store.get(path + key, ...rest),
    delete: (key, signal) => store.delete(path + key, signal),
    async list(prefix, ...rest) {
      const { objects, cursor } = await store.list(path + prefix, ...rest);
      return {
        objects: objects.map(({ key, size }) => ({ key: key.slice(path.length), size })),
        cursor,
      };
    },
  };
}
