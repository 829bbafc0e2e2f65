import { expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { serveStore, tryListing, useDummyCredentials } from "./fixture.ts";
import { openStore, type StoreOptions } from "./object_store.ts";

const listing = (content: string) =>
  new Response(`<ListBucketResult>${content}</ListBucketResult>`);
const complete = "<IsTruncated>false</IsTruncated>";
const failure = (status: number, code: string, rest = "", headers = {}) =>
  new Response(`<Error><Code>${code}</Code>${rest}</Error>`, { status, headers });

test("s3: an upload signs its checksum and a long session token", async () => {
  const token = "a+/".repeat(2000);
  using _ = useDummyCredentials({ AWS_SESSION_TOKEN: token });
  const requests: unknown[] = [];
  await using s3 = serveStore("s3://bucket", async (request) => {
    requests.push({ ...request.headers.toJSON(), body: await request.text() });
    return new Response();
  });
  await (await openStore(s3.options)).put("key", Buffer.from("abc"), AbortSignal.timeout(60_000));
  expect(requests).toMatchObject([
    {
      body: "abc",
      "content-length": "3",
      "content-md5": "kAFQmDzST7DWlj99KOF/cg==",
      "x-amz-security-token": token,
      authorization: expect.stringMatching(/SignedHeaders=\S*content-md5;\S*x-amz-security-token/),
    },
  ]);
});

test.each([
  [() => listing("<IsTruncated>true</IsTruncated>"), /no continuation token; .*ListObjectsV2/],
  [() => new Response("<html></html>"), /not a listing/],
  [() => new Response("Bad Gateway", { status: 502 }), /HTTP 502/],
  [() => failure(404, "NoSuchBucket"), /NoSuchBucket; create the bucket/],
  [() => failure(404, "NoSuchKey"), /NoSuchKey; remove the bucket's name from .*endpoint/],
  [() => failure(403, "RequestTimeTooSkewed"), /RequestTimeTooSkewed; synchronize/],
  [
    () => failure(403, "AccessDenied", "<Message>no s3:ListBucket</Message><Token>hidden</Token>"),
    /: HTTP 403 AccessDenied \(no s3:ListBucket\); check .* needs s3:GetObject/,
  ],
  [
    () => failure(301, "PermanentRedirect", "", { "x-amz-bucket-region": "eu-west-1" }),
    /set storage.remote.region to eu-west-1 instead of us-east-1/,
  ],
  [
    () => failure(400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>"),
    /set storage.remote.region to eu-west-1/,
  ],
])("s3: a failed listing has its cause and remedy (%#)", async (respond, expected) => {
  using _ = useDummyCredentials();
  await using s3 = serveStore("s3://bucket", respond);
  expect(await tryListing(s3.options)).toMatch(expected);
});

test("s3: a listing leaves out folders, and keys without its prefix", async () => {
  using _ = useDummyCredentials();
  const keys = ["a/", "a/b/", "a/b/c", "chunks/d"];
  const contents = keys.map((key) => `<Contents><Key>${key}</Key></Contents>`);
  await using s3 = serveStore("s3://bucket", () => listing(complete + contents.join("")));
  expect(await tryListing(s3.options)).toEqual(["a/b/c"]);
});

test("s3: the region, the endpoint and the addressing select the URL", async () => {
  const folder = mkdtempSync(join(tmpdir(), "pyralog-s3-"));
  using _ = { [Symbol.dispose]: () => rmSync(folder, { recursive: true }) };
  const config = "[profile tier]\nregion = eu-north-1\n[default]\nendpoint_url = http://own.test\n";
  writeFileSync(join(folder, "config"), config);
  const profile = "[tier]\naws_access_key_id = id\naws_secret_access_key = secret\n";
  writeFileSync(join(folder, "credentials"), profile);
  let url = "";
  // No request leaves this process.
  using spy = spyOn(globalThis, "fetch");
  spy.mockImplementation((async (request: Request) => {
    url = request.url.replace(/\?.*/, "");
    return listing(complete);
  }) as typeof fetch);
  async function urlOf(options: Partial<StoreOptions>, variables = {}): Promise<string> {
    using _ = useDummyCredentials(variables);
    expect(
      await tryListing({ url: "s3://tier", endpoint: null, region: null, ...options }),
    ).toEqual([]);
    return url;
  }
  const endpoint = "http://store.test";
  expect([
    await urlOf({}),
    await urlOf({ region: "cn-north-1" }, { AWS_REGION: "us-west-2" }),
    await urlOf({ addressing: "path" }, { AWS_DEFAULT_REGION: "us-west-2" }),
    await urlOf(
      {},
      {
        AWS_ACCESS_KEY_ID: undefined,
        AWS_SECRET_ACCESS_KEY: undefined,
        AWS_PROFILE: "tier",
        AWS_CONFIG_FILE: join(folder, "config"),
        AWS_SHARED_CREDENTIALS_FILE: join(folder, "credentials"),
      },
    ),
    await urlOf({ endpoint }),
    await urlOf({}, { AWS_ENDPOINT_URL: endpoint }),
    await urlOf({}, { AWS_CONFIG_FILE: join(folder, "config") }),
    await urlOf({ endpoint, addressing: "virtual" }),
  ]).toEqual([
    "https://tier.s3.us-east-1.amazonaws.com/",
    "https://tier.s3.cn-north-1.amazonaws.com.cn/",
    "https://s3.us-west-2.amazonaws.com/tier/",
    "https://tier.s3.eu-north-1.amazonaws.com/",
    "http://store.test/tier/",
    "http://store.test/tier/",
    "http://own.test/tier/",
    "http://tier.store.test/",
  ]);
});
