// Clients for the object stores of tiered storage. Each backend and its libraries load on first use.

import { fileURLToPath } from "node:url";
import { LoginError, type ObjectStore, StoreError, type StoreOptions } from "./contract.ts";

export {
  LoginError,
  type ObjectEntry,
  type ObjectPage,
  type ObjectStore,
  StoreError,
  type StoreOptions,
} from "./contract.ts";

type Advice = Readonly<Record<"tokenService" | "credentials" | "permissions", string>>;

/** What to check after a failed login, a 401 and a 403, by the URL's scheme. */
const accessAdvice: Readonly<Record<string, Advice>> = {
  "s3:": {
    tokenService: "AWS STS, or the metadata service of its container or instance",
    credentials: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_PROFILE or the IAM role",
    permissions: "s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket",
  },
  "az:": {
    tokenService: "Microsoft Entra ID, or the metadata service of its instance",
    credentials: "AZURE_STORAGE_CONNECTION_STRING, AZURE_STORAGE_KEY or the Entra ID identity",
    permissions: "the role Storage Blob Data Contributor",
  },
  "gs:": {
    tokenService: "Google's token service, or the metadata service of its instance",
    credentials: "GOOGLE_APPLICATION_CREDENTIALS or the attached service account",
    permissions: "the role Storage Object User",
  },
};

/** Makes no request. Keys are relative to the path of the URL. */
export async function openStore(options: StoreOptions): Promise<ObjectStore> {
  const { protocol, hostname: bucket, pathname } = new URL(options.url);
  const path = decodeURIComponent(pathname).replace(/\/*$/, "/").slice(1);
  if (protocol === "s3:")
    return below(path, await (await import("./s3.ts")).openS3(bucket, options));
  if (protocol === "az:")
    return below(path, await (await import("./azure.ts")).openAzure(bucket, options));
  if (protocol === "gs:") return below(path, (await import("./gcs.ts")).openGcs(bucket, options));
  const { openDirectory } = await import("./directory.ts");
  return openDirectory(fileURLToPath(options.url), { fullFsync: options.fullFsync ?? true });
}

/** Names the setting and says what went wrong, and then what to do. */
export function explainError(
  { url }: StoreOptions,
  error: unknown,
): { cause: string; remedy: string } {
  // A query string may be a signature.
  const message = (error instanceof Error ? error.message : String(error)).replace(
    /\?\S+|\n.*/gs,
    "",
  );
  return { cause: `storage.remote.url (${url}): ${message}`, remedy: remedyFor(url, error) };
}

function remedyFor(url: string, error: unknown): string {
  const access = accessAdvice[new URL(url).protocol];
  if (access === undefined) return "check that the directory exists and is writable";
  if (isUntrusted(error))
    return "to trust the CA of the server's certificate, name its PEM file in NODE_EXTRA_CA_CERTS and restart the node";
  if (error instanceof LoginError)
    return error.isUnavailable
      ? `check that the node can reach ${access.tokenService}, and that service's status`
      : `check ${access.credentials}`;
  const { status = 0, remedy } = error instanceof StoreError ? error : {};
  if (remedy !== undefined) return remedy;
  if (status === 404) return "create the bucket or correct the setting";
  if (status === 401) return `check ${access.credentials}`;
  if (status === 403) return `check ${access.credentials}; the node needs ${access.permissions}`;
  if (status === 429 || status >= 500) return "if this continues, check the service's status";
  return "check storage.remote.endpoint, storage.remote.region and the network";
}

/** The codes are those of OpenSSL's X509_verify_cert. */
function isUntrusted(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  const code = "code" in error ? String(error.code) : "";
  return (
    /SELF_SIGNED_CERT|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code) || isUntrusted(error.cause)
  );
}

function below(path: string, store: ObjectStore): ObjectStore {
  return {
    logIn: store.logIn,
    put: (key, ...rest) => store.put(path + key, ...rest),
    get: (key, ...rest) => store.get(path + key, ...rest),
    delete: (key, signal) => store.delete(path + key, signal),
    async list(prefix, ...rest) {
      const { objects, cursor } = await store.list(path + prefix, ...rest);
      return {
        objects: objects
          // A provider's console, and some servers, represent a folder by such a key.
          .filter(({ key }) => !key.endsWith("/"))
          // Callers delete what they have listed, even if a server has ignored the prefix.
          .filter(({ key }) => key.startsWith(path + prefix))
          .map(({ key, size }) => ({ key: key.slice(path.length), size })),
        cursor,
      };
    },
  };
}
