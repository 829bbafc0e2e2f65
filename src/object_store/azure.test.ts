import { expect, test } from "bun:test";
import { serveStore, tryListing, useDummyCredentials } from "./fixture.ts";

test("azure: a listing leaves out the directories of a hierarchical namespace", async () => {
  using _ = useDummyCredentials();
  const blobOf = (name: string, metadata: string) =>
    `<Blob><Name>${name}</Name><Properties><Content-Length>0</Content-Length></Properties>${metadata}</Blob>`;
  await using azure = serveStore("az://tier", ({ url }) => {
    const hasMetadata = new URL(url).searchParams.get("include") === "metadata";
    const blobs = hasMetadata
      ? blobOf("a/b", "<Metadata><hdi_isfolder>true</hdi_isfolder></Metadata>") +
        blobOf("a/b/empty", "<Metadata/>")
      : blobOf("a/b", "") + blobOf("a/b/empty", "");
    const body = `<EnumerationResults ContainerName="tier"><Blobs>${blobs}</Blobs><NextMarker/></EnumerationResults>`;
    return new Response(body, { headers: { "content-type": "application/xml" } });
  });
  expect(await tryListing(azure.options)).toEqual(["a/b/empty"]);
});
