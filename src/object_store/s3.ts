// Amazon S3 and compatible servers, through the AWS SDK (ADR 220).

import {
  DeleteObjectCommand,
  GetObjectCommand,
  ListObjectsV2Command,
  PutObjectCommand,
  S3Client,
  S3ServiceException,
} from "@aws-sdk/client-s3";
import { loadConfig, NODE_REGION_CONFIG_FILE_OPTIONS } from "@smithy/core/config";
import { FetchHttpHandler } from "@smithy/fetch-http-handler";
import { md5Of, partsOf, streamOf } from "./bodies.ts";
import {
  type ObjectStore,
  rejection,
  rejectLogin,
  StoreError,
  type StoreOptions,
} from "./contract.ts";

const ignore = (): void => {};

export async function openS3(Bucket: string, options: StoreOptions): Promise<ObjectStore> {
  const client = await connect(options);

  function send<T>(request: () => Promise<T>): Promise<T> {
    return request().catch(async (error: unknown) => {
      throw translate(error, await client.config.region());
    });
  }

  return {
    logIn: () => client.config.credentials().catch(rejectLogin),
    async put(Key, bytes, abortSignal, onProgress) {
      const command = new PutObjectCommand({
        Bucket,
        Key,
        ContentMD5: (await md5Of(bytes)).toString("base64"),
        ContentLength: bytes.length,
        Body: streamOf(partsOf(bytes, onProgress)),
      });
      await send(() => client.send(command, { abortSignal }));
    },
    async get(Key, start, end, abortSignal, onProgress) {
      const command = new GetObjectCommand({ Bucket, Key, Range: `bytes=${start}-${end - 1}` });
      const { Body } = await send(() => client.send(command, { abortSignal }));
      onProgress?.();
      // Bun collects the stream natively, in half the time of the SDK's `transformToByteArray`.
      return new Response(Body?.transformToWebStream()).bytes();
    },
    async delete(Key, abortSignal) {
      const command = new DeleteObjectCommand({ Bucket, Key });
      await send(() => client.send(command, { abortSignal })).catch((error: unknown) => {
        // Amazon responds with 204 if the object is missing, but not every compatible server does.
        if (!(error instanceof StoreError && error.status === 404)) throw error;
      });
    },
    async list(Prefix, cursor, abortSignal) {
      const ContinuationToken = cursor ?? undefined;
      const command = new ListObjectsV2Command({ Bucket, Prefix, ContinuationToken });
      const page = await send(() => client.send(command, { abortSignal }));
      // Another server's response must not pass for an empty bucket, nor a part for the whole.
      if (page.IsTruncated === undefined) throw new Error("the response is not a listing");
      const next = page.IsTruncated ? (page.NextContinuationToken ?? "") : null;
      if (next === "")
        throw new StoreError(
          501,
          "a truncated listing has no continuation token",
          "use a server that supports ListObjectsV2",
        );
      const objects = (page.Contents ?? []).map(({ Key = "", Size = 0 }) => ({
        key: Key,
        size: Size,
      }));
      return { objects, cursor: next };
    },
  };
}

async function connect({ endpoint, region, addressing = "auto" }: StoreOptions): Promise<S3Client> {
  // The client passes this on to its credential providers, which otherwise read a file once per thread.
  const providerOptions = { ignoreCache: true };
  const client = new S3Client({
    ...providerOptions,
    ...(endpoint !== null && { endpoint }),
    // Unlike the SDK's own lookup, this knows the AWS CLI's variable, and has a default.
    region:
      region ??
      loadConfig(
        {
          environmentVariableSelector: (env) => env["AWS_REGION"] || env["AWS_DEFAULT_REGION"],
          configFileSelector: (profile) => profile["region"],
          default: "us-east-1",
        },
        NODE_REGION_CONFIG_FILE_OPTIONS,
      ),
    // Some compatible servers reject the SDK's trailing checksums. Uploads have Content-MD5 instead.
    requestChecksumCalculation: "WHEN_REQUIRED",
    responseChecksumValidation: "WHEN_REQUIRED",
    // The caller retries, and logs.
    maxAttempts: 1,
    logger: { debug: ignore, info: ignore, warn: ignore, error: ignore },
    // Unlike the default handler, `fetch` honors HTTPS_PROXY and runs on its own thread.
    requestHandler: new FetchHttpHandler({
      keepAlive: true,
      requestInit: () => ({ redirect: "manual" }),
    }),
    expectContinueHeader: false,
  });
  // The SDK also finds an endpoint in its variables and in the profile.
  const hasEndpoint = Boolean(endpoint ?? (await client.config.serviceConfiguredEndpoint?.()));
  client.config.forcePathStyle = addressing === "auto" ? hasEndpoint : addressing === "path";
  return client;
}

/** Source: the list of error codes in the Amazon S3 API Reference. */
const remedies: Readonly<Record<string, string>> = {
  RequestTimeTooSkewed: "synchronize this node's clock, for example with NTP",
  ExpiredToken:
    "renew the temporary credentials; the node rereads a credentials file, but AWS_SESSION_TOKEN needs a restart",
  InvalidToken: "check that the session token belongs to the access key",
  InvalidAccessKeyId: "check AWS_ACCESS_KEY_ID, and that the endpoint is of the key's provider",
  SignatureDoesNotMatch: "check AWS_SECRET_ACCESS_KEY, and that no proxy changes the requests",
  // Only a listing shows this one. The server has taken the second name of the bucket for a key.
  NoSuchKey: "remove the bucket's name from storage.remote.endpoint",
  InvalidObjectState: "restore the object, and remove the lifecycle rule that archived it",
  AuthorizationHeaderMalformed: "set storage.remote.region to the bucket's region",
  PermanentRedirect: "set storage.remote.region to the bucket's region",
};

function translate(error: unknown, region: string): unknown {
  if (!(error instanceof Error && "$response" in error)) return error;
  // proof: the SDK adds the response to its exceptions, and to the error of a body that it cannot parse
  const response = (error as S3ServiceException).$response;
  if (response === undefined) return error;
  const { statusCode, headers } = response;
  if (!(error instanceof S3ServiceException))
    return rejection(statusCode, "", "the response is not from an S3 server");
  const actual = headers["x-amz-bucket-region"] ?? ("Region" in error ? error.Region : region);
  const remedy =
    typeof actual === "string" && actual !== region
      ? `set storage.remote.region to ${actual} instead of ${region}`
      : remedies[error.name];
  // The SDK's names for a response without a body.
  const known = (text: string): string => (/^Unknown(Error)?$/.test(text) ? "" : text);
  const rejected = rejection(statusCode, known(error.name), known(error.message), remedy);
  // S3 rejects a session token with 400. Only this client has learned the offset of a skewed clock.
  if (statusCode === 400) rejected.blamesCredentials = error.name.includes("Token");
  if (error.name === "RequestTimeTooSkewed") rejected.blamesCredentials = false;
  return rejected;
}
