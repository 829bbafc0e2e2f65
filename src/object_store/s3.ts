// Amazon S3 and compatible servers. The AWS SDK finds and refreshes the credentials, and Bun signs the
// requests. Presigned URLs allow what Bun's own calls lack: a checksum and cancellation.

import { defaultProvider } from "@aws-sdk/credential-provider-node";
import {
  uploadOf,
  bodyOf,
  md5Of,
  type ObjectStore,
  rejectCredentials,
  StoreError,
  type StoreOptions,
} from "./contract.ts";

export function openS3(bucket: string, options: StoreOptions): ObjectStore {
  const { env } = process;
  const region = options.region ?? env["AWS_REGION"] ?? env["AWS_DEFAULT_REGION"] ?? "us-east-1";
  const endpoint =
    options.endpoint ??
    env["AWS_ENDPOINT_URL_S3"] ??
    env["AWS_ENDPOINT_URL"] ??
    `https://s3.${region}.amazonaws.com`;
  const credentials = defaultProvider({ clientConfig: { region } });

  async function client(): Promise<Bun.S3Client> {
    const {
      accessKeyId,
      secretAccessKey,
      sessionToken = "",
    } = await credentials().catch(rejectCredentials);
    return new Bun.S3Client({
      bucket,
      region,
      endpoint,
      accessKeyId,
      secretAccessKey,
      sessionToken,
    });
  }

  async function send(
    method: "GET" | "PUT" | "DELETE",
    key: string,
    init: RequestInit,
  ): Promise<Response> {
    return fetch((await client()).presign(key, { method, expiresIn: 900 }), {
      ...init,
      method,
      redirect: "manual",
    });
  }

  return {
    async put(key, body, signal) {
      await bodyOf(
        await send("PUT", key, {
          signal,
          ...uploadOf(body, { "content-md5": (await md5Of(body)).toString("base64") }),
        }),
      );
    },
    async get(key, start, end, signal) {
      return bodyOf(
        await send("GET", key, { signal, headers: { range: `bytes=${start}-${end - 1}` } }),
      );
    },
    async delete(key, signal) {
      await bodyOf(await send("DELETE", key, { signal }), 404);
    },
    async list(prefix, cursor) {
      const page = await (await client())
        .list({ prefix, ...(cursor !== null && { continuationToken: cursor }) })
        .catch(rejectListing);
      // Another server's response must not pass for an empty bucket.
      if (page.isTruncated === undefined) throw new Error("the response is not a listing");
      const objects = (page.contents ?? []).map(({ key, size = 0 }) => ({ key, size }));
      return { objects, cursor: page.isTruncated ? (page.nextContinuationToken ?? null) : null };
    },
  };
}

/** Bun reports S3's error code but not the status. */
function rejectListing(error: unknown): never {
  const code = error instanceof Error && "code" in error ? String(error.code) : "UnknownError";
  if (code === "NoSuchBucket") throw new StoreError(404, code);
  throw new StoreError(/Access|Signature|Token/.test(code) ? 403 : 500, code);
}
