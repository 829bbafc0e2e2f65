// Azure Blob Storage through the Azure SDK. The variables are those of the Azure CLI.

import { buffer } from "node:stream/consumers";
import { ContainerClient, RestError, StorageSharedKeyCredential } from "@azure/storage-blob";
import {
  md5Of,
  type ObjectStore,
  rejectCredentials,
  StoreError,
  type StoreOptions,
} from "./contract.ts";

/** The caller retries. */
const pipeline = { retryOptions: { maxTries: 1 } };

export async function openAzure(name: string, options: StoreOptions): Promise<ObjectStore> {
  const container = await connect(name, options);
  return {
    async put(key, bytes, abortSignal) {
      const md5 = await md5Of(bytes);
      const body = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
      const { contentMD5 } = await container
        .getBlockBlobClient(key)
        .upload(body, body.length, { abortSignal, blobHTTPHeaders: { blobContentMD5: md5 } })
        .catch(translate);
      if (!md5.equals(contentMD5 ?? md5)) throw new Error("the object was corrupted in transit");
    },
    async get(key, start, end, abortSignal) {
      const response = await container
        .getBlobClient(key)
        .download(start, end - start, { abortSignal, maxRetryRequests: 0 })
        .catch(translate);
      if (response.readableStreamBody === undefined) throw new Error("the response has no body");
      return buffer(response.readableStreamBody);
    },
    async delete(key, abortSignal) {
      await container.getBlobClient(key).deleteIfExists({ abortSignal }).catch(translate);
    },
    async list(prefix, cursor, abortSignal) {
      const pages = container
        .listBlobsFlat({ prefix, abortSignal })
        .byPage(cursor === null ? {} : { continuationToken: cursor });
      const page = await pages.next().catch(translate);
      if (page.done === true) return { objects: [], cursor: null };
      const { segment, continuationToken } = page.value;
      const objects = segment.blobItems.map((blob) => ({
        key: blob.name,
        size: blob.properties.contentLength ?? 0,
      }));
      return { objects, cursor: continuationToken || null };
    },
  };
}

async function connect(container: string, { endpoint }: StoreOptions): Promise<ContainerClient> {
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
      return new ContainerClient(connection, container, pipeline);
    } catch (error) {
      rejectCredentials(error);
    }
  }
  if (account === undefined && (endpoint === null || key !== undefined))
    throw new Error("AZURE_STORAGE_ACCOUNT is not set");
  const url = `${endpoint?.replace(/\/$/, "") ?? `https://${account}.blob.core.windows.net`}/${container}`;
  if (account !== undefined && key !== undefined)
    return new ContainerClient(url, new StorageSharedKeyCredential(account, key), pipeline);
  const { DefaultAzureCredential } = await import("@azure/identity");
  return new ContainerClient(url, new DefaultAzureCredential(), pipeline);
}

function translate(error: unknown): never {
  if (error instanceof RestError && error.statusCode !== undefined)
    throw new StoreError(error.statusCode, `HTTP ${error.statusCode} ${error.code ?? ""}`.trim());
  if (error instanceof Error && /Credential|Authentication/.test(error.name))
    rejectCredentials(error);
  throw error;
}
