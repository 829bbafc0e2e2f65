// Azure Blob Storage through the Azure SDK. The variables are those of the Azure CLI.

import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import {
  type BlobItem,
  ContainerClient,
  RestError,
  StorageOAuthScopes,
  StorageSharedKeyCredential,
} from "@azure/storage-blob";
import { md5Of, partsOf } from "./bodies.ts";
import { type ObjectStore, rejection, rejectLogin, type StoreOptions } from "./contract.ts";

/** The caller retries. */
const pipeline = { retryOptions: { maxTries: 1 } };

export async function openAzure(name: string, options: StoreOptions): Promise<ObjectStore> {
  const { container, logIn } = await connect(name, options);
  return {
    logIn,
    async put(key, bytes, abortSignal, onProgress) {
      const md5 = await md5Of(bytes);
      const body = () => Readable.from(partsOf(bytes, onProgress), { objectMode: false });
      const { contentMD5 } = await container
        .getBlockBlobClient(key)
        .upload(body, bytes.length, { abortSignal, blobHTTPHeaders: { blobContentMD5: md5 } })
        .catch(translate);
      if (!md5.equals(contentMD5 ?? md5)) throw new Error("the object was corrupted in transit");
    },
    async get(key, start, end, abortSignal, onProgress) {
      const response = await container
        .getBlobClient(key)
        .download(start, end - start, { abortSignal, maxRetryRequests: 0 })
        .catch(translate);
      if (response.readableStreamBody === undefined) throw new Error("the response has no body");
      onProgress?.();
      return buffer(response.readableStreamBody);
    },
    async delete(key, abortSignal) {
      await container.getBlobClient(key).deleteIfExists({ abortSignal }).catch(translate);
    },
    async list(prefix, cursor, abortSignal) {
      const pages = container
        .listBlobsFlat({ prefix, includeMetadata: true, abortSignal })
        .byPage(cursor === null ? {} : { continuationToken: cursor });
      const page = await pages.next().catch(translate);
      if (page.done === true) return { objects: [], cursor: null };
      const { segment, continuationToken } = page.value;
      const objects = segment.blobItems.filter(isFile).map((blob) => ({
        key: blob.name,
        size: blob.properties.contentLength ?? 0,
      }));
      return { objects, cursor: continuationToken || null };
    },
  };
}

/** An account with a hierarchical namespace also lists its directories, and marks them in their metadata. */
function isFile({ metadata }: BlobItem): boolean {
  return metadata?.["hdi_isfolder"] !== "true";
}

async function connect(
  name: string,
  { endpoint }: StoreOptions,
): Promise<{ container: ContainerClient } & Pick<ObjectStore, "logIn">> {
  const {
    AZURE_STORAGE_CONNECTION_STRING: connection,
    AZURE_STORAGE_ACCOUNT: account,
    AZURE_STORAGE_KEY: key,
  } = process.env;
  if (connection !== undefined) {
    if (endpoint !== null)
      throw new Error(
        "AZURE_STORAGE_CONNECTION_STRING contains an endpoint, so storage.remote.endpoint must be unset",
      );
    try {
      return { container: new ContainerClient(connection, name, pipeline) };
    } catch (error) {
      rejectLogin(error);
    }
  }
  if (account === undefined && (endpoint === null || key !== undefined))
    throw new Error("AZURE_STORAGE_ACCOUNT is not set");
  const url = `${endpoint?.replace(/\/$/, "") ?? `https://${account}.blob.core.windows.net`}/${name}`;
  if (account !== undefined && key !== undefined) {
    const sharedKey = new StorageSharedKeyCredential(account, key);
    return { container: new ContainerClient(url, sharedKey, pipeline) };
  }
  const { DefaultAzureCredential } = await import("@azure/identity");
  const identity = new DefaultAzureCredential();
  // The client caches its token, and requests the next one within a request to the container.
  let latest: ReturnType<typeof identity.getToken> | undefined;
  const getToken: typeof identity.getToken = (...args) => (latest = identity.getToken(...args));
  return {
    container: new ContainerClient(url, { getToken }, pipeline),
    logIn: () => (latest ?? getToken(StorageOAuthScopes)).catch(rejectLogin),
  };
}

function translate(error: unknown): never {
  if (error instanceof RestError && error.statusCode !== undefined)
    throw rejection(
      error.statusCode,
      error.code ?? "",
      error.code === undefined ? "" : error.message,
    );
  if (error instanceof Error && /Credential|Authentication/.test(error.name)) rejectLogin(error);
  throw error;
}
