// Google Cloud Storage through its JSON API, with Application Default Credentials.

import { GoogleAuth } from "google-auth-library";
import { md5Of, partsOf, streamOf } from "./bodies.ts";
import { type ObjectStore, rejection, rejectLogin, type StoreOptions } from "./contract.ts";

interface Listing {
  readonly items?: readonly { readonly name: string; readonly size: string }[];
  readonly nextPageToken?: string;
}

export function openGcs(bucket: string, options: StoreOptions): ObjectStore {
  // Google's libraries send no credentials to an emulator.
  const emulator = process.env["STORAGE_EMULATOR_HOST"];
  const endpoint = (options.endpoint ?? emulator ?? "https://storage.googleapis.com").replace(
    /\/$/,
    "",
  );
  const objects = `storage/v1/b/${bucket}/o`;
  const auth = new GoogleAuth({
    scopes: "https://www.googleapis.com/auth/devstorage.read_write",
    // No request names a project. Without one, the library would look it up, and a federated identity
    // has no permission for that.
    projectId: "unused",
  });

  const logIn = async () =>
    emulator === undefined ? await auth.getRequestHeaders().catch(rejectLogin) : [];

  async function send(
    path: string,
    init: RequestInit,
    extra: Record<string, string> = {},
  ): Promise<Response> {
    const credentials = await logIn();
    return fetch(`${endpoint}/${path}`, {
      ...init,
      headers: { ...Object.fromEntries(credentials), ...extra },
    });
  }

  return {
    logIn,
    async put(key, bytes, signal, onProgress) {
      const path = `upload/${objects}?uploadType=media&name=${encodeURIComponent(key)}`;
      const md5 = (await md5Of(bytes)).toString("base64");
      const body = streamOf(partsOf(bytes, onProgress));
      const headers = {
        "content-length": String(bytes.length),
        "content-type": "application/octet-stream",
        "x-goog-hash": `md5=${md5}`,
      };
      const { md5Hash } = await jsonOf<{ md5Hash?: string }>(
        await send(path, { method: "POST", body, signal }, headers),
      );
      if ((md5Hash ?? md5) !== md5) throw new Error("the object was corrupted in transit");
    },
    async get(key, start, end, signal, onProgress) {
      const path = `download/${objects}/${encodeURIComponent(key)}?alt=media`;
      const response = await send(path, { signal }, { range: `bytes=${start}-${end - 1}` });
      await requireSuccess(response);
      onProgress?.();
      return response.bytes();
    },
    async delete(key, signal) {
      const path = `${objects}/${encodeURIComponent(key)}`;
      const response = await send(path, { method: "DELETE", signal });
      if (response.status !== 404) await requireSuccess(response);
      await response.bytes();
    },
    async list(prefix, cursor, signal) {
      const query = new URLSearchParams({ prefix, ...(cursor !== null && { pageToken: cursor }) });
      const page = await jsonOf<Listing>(await send(`${objects}?${query.toString()}`, { signal }));
      const entries = (page.items ?? []).map(({ name, size }) => ({
        key: name,
        size: Number(size),
      }));
      return { objects: entries, cursor: page.nextPageToken ?? null };
    },
  };
}

async function jsonOf<T>(response: Response): Promise<T> {
  await requireSuccess(response);
  return (await response.json()) as T; // proof: the API's documented shape
}

async function requireSuccess(response: Response): Promise<void> {
  if (response.ok) return;
  // A download's error is plain text, and a proxy's may be anything.
  const text = await response.text();
  const field = (name: string) =>
    new RegExp(`"${name}":\\s*"((?:[^"\\\\]|\\\\.)*)`).exec(text)?.[1];
  throw rejection(response.status, field("reason") ?? response.statusText, field("message") ?? "");
}
