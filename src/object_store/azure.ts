// Azure Blob Storage through the Azure SDK. The variables are those of the Azure CLI.

import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import {
  type BlobItem,
  ContainerClient,
  RestError,
  StorageSharedKeyCredential,
} from "@azure/storage-blob";
import { md5Of, partsOf } from "./bodies.ts";
import { type ObjectStore, rejectCredentials, rejection, type StoreOptions } from "./contract.ts";

/** The caller retries. */
const pipeline = { retryOptions: { maxTries: 1 } };

export async function openAzure(name: string, options: StoreOptions): Promise<ObjectStore> {
  const container = await connect(name, options);
  return {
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
    throw rejection(
      error.statusCode,
      error.code ?? "",
      error.code === undefined ? "" : error.message,
    );
  if (error instanceof Error && /Credential|Authentication/.test(error.name))
    rejectCredentials(error);
  throw error;
}
