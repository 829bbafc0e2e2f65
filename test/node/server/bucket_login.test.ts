// Logins through the real libraries, to token services and buckets on loopback.

import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { run } from "../../../src/base/steps.ts";
import { serveStore, tryListing, useDummyCredentials } from "../../../src/object_store/fixture.ts";
import { attempt } from "../../../src/server/background/tiered_storage/bucket.ts";
import { RetryingBucket } from "../../../src/server/background/tiered_storage/retrying_bucket.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { createCertificate } from "../../harness/tools/certificates.ts";

const listing = () =>
  new Response("<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>");
const expired = () => new Response("<Error><Code>ExpiredToken</Code></Error>", { status: 400 });
const never = () => new Promise<Response>(() => {});
const noKeys = { AWS_ACCESS_KEY_ID: undefined, AWS_SECRET_ACCESS_KEY: undefined };

/** Returns "listed", or the error with its remedy. */
function list(bucket: RetryingBucket): Promise<string> {
  return new Promise((resolve) =>
    run(attempt(bucket.list("a/", null)), (result) =>
      resolve(result instanceof Error ? result.message : "listed"),
    ),
  );
}

function scratchFiles() {
  const folder = scratchDir("bucket-login");
  return {
    write(name: string, text: string): string {
      writeFileSync(join(folder, name), text);
      return join(folder, name);
    },
    [Symbol.dispose]: () => removeScratchDir(folder),
  };
}

function useWebIdentity(tokenFile: string, sts: string | null): Disposable {
  return useDummyCredentials({
    ...noKeys,
    AWS_ROLE_ARN: "arn:aws:iam::123456789012:role/node",
    AWS_WEB_IDENTITY_TOKEN_FILE: tokenFile,
    AWS_ENDPOINT_URL_STS: sts ?? "",
  });
}

test("bucket login: a rotated credentials file is read again", async () => {
  using files = scratchFiles();
  let validKey = "";
  const rotate = (key: string): string => {
    validKey = key;
    const profile = `[default]\naws_access_key_id = ${key}\naws_secret_access_key = secret\n`;
    return files.write("credentials", profile);
  };
  using _ = useDummyCredentials({ ...noKeys, AWS_SHARED_CREDENTIALS_FILE: rotate("first") });
  await using s3 = serveStore("s3://tier", ({ headers }) =>
    headers.get("authorization")?.includes(`Credential=${validKey}/`) ? listing() : expired(),
  );
  const bucket = new RetryingBucket(s3.options, 60_000);
  expect(await list(bucket)).toBe("listed");
  rotate("second");
  expect(await list(bucket)).toBe("listed");
});

test("bucket login: a failed refresh is reported as such, and ends with the outage", async () => {
  using files = scratchFiles();
  let isDown = false;
  let loginCount = 0;
  let validKey = "key1";
  await using sts = serveStore("s3://sts", () => {
    const error = "<Error><Code>ServiceUnavailable</Code><Message>hidden</Message></Error>";
    if (isDown) return new Response(`<ErrorResponse>${error}</ErrorResponse>`, { status: 503 });
    loginCount += 1;
    const expiration = new Date(Date.now() + 3_600_000).toISOString();
    const fields = `<AccessKeyId>key${loginCount}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><Expiration>${expiration}</Expiration>`;
    const result = `<AssumeRoleWithWebIdentityResult><Credentials>${fields}</Credentials></AssumeRoleWithWebIdentityResult>`;
    return new Response(
      `<AssumeRoleWithWebIdentityResponse>${result}</AssumeRoleWithWebIdentityResponse>`,
    );
  });
  using _ = useWebIdentity(files.write("token", "subject"), sts.options.endpoint);
  await using s3 = serveStore("s3://tier", ({ headers }) =>
    headers.get("authorization")?.includes(`Credential=${validKey}/`) ? listing() : expired(),
  );
  const bucket = new RetryingBucket(s3.options, 60_000);
  expect([await list(bucket), await list(bucket), loginCount]).toEqual(["listed", "listed", 1]);
  [isDown, validKey] = [true, "key2"];
  expect(await list(bucket)).toMatch(
    /the login failed \(ServiceUnavailable, HTTP 503\); check that the node can reach AWS STS/,
  );
  isDown = false;
  expect(await list(bucket)).toBe("listed");
});

test("bucket login: a token service that does not respond is named, instead of the bucket", async () => {
  using files = scratchFiles();
  await using sts = serveStore("s3://sts", never);
  using _ = useWebIdentity(files.write("token", "subject"), sts.options.endpoint);
  await using s3 = serveStore("s3://tier", listing);
  expect(await list(new RetryingBucket(s3.options, 100))).toMatch(
    /the login failed \(no response for 300 ms\); check that the node can reach AWS STS/,
  );
});

test("bucket login: a request for a token that gets no response is repeated", async () => {
  using files = scratchFiles();
  let loginCount = 0;
  await using gcs = serveStore("gs://tier", ({ url }) => {
    if (!url.endsWith("/token")) return Response.json({});
    loginCount += 1;
    return loginCount === 1 ? never() : Response.json({ access_token: "t", expires_in: 3600 });
  });
  const { origin, host } = new URL(gcs.options.endpoint ?? "");
  const account = {
    type: "external_account",
    audience:
      "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/p",
    subject_token_type: "urn:ietf:params:oauth:token-type:jwt",
    token_url: `${origin}/token`,
    credential_source: { file: files.write("token", "subject") },
  };
  using _ = useDummyCredentials({
    STORAGE_EMULATOR_HOST: undefined,
    GOOGLE_APPLICATION_CREDENTIALS: files.write("account.json", JSON.stringify(account)),
    GCE_METADATA_HOST: host,
  });
  expect(await list(new RetryingBucket(gcs.options, 1000))).toBe("listed");
  expect(loginCount).toBeGreaterThan(1);
});

test.each(["s3", "az", "gs"])(
  "[system] bucket login: the error for an untrusted CA says how to trust it (%s)",
  async (scheme) => {
    await using cleanup = new AsyncDisposableStack();
    const folder = cleanup.adopt(scratchDir("bucket-ca"), removeScratchDir);
    const { cert, key } = createCertificate(folder, "bucket", createCertificate(folder, "ca"));
    const tls = { cert: Bun.file(cert), key: Bun.file(key) };
    const server = Bun.serve({ hostname: "127.0.0.1", port: 0, tls, fetch: () => new Response() });
    cleanup.defer(() => server.stop(true));
    cleanup.use(useDummyCredentials());
    const options = { url: `${scheme}://tier`, endpoint: server.url.origin, region: null };
    expect(await tryListing(options)).toMatch(/certificate.*; .*NODE_EXTRA_CA_CERTS/);
  },
);
