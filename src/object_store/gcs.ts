// Google Cloud Storage through its JSON API, with Application Default Credentials.

import { GoogleAuth } from "google-auth-library";
import {
  uploadOf,
  bodyOf,
  md5Of,
  type ObjectStore,
  rejectCredentials,
  type StoreOptions,
} from "./contract.ts";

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
  const auth = new GoogleAuth({ scopes: "https://www.googleapis.com/auth/devstorage.read_write" });

  async function send(
    path: string,
    init: RequestInit,
    extra: Record<string, string> = {},
  ): Promise<Response> {
    const credentials =
      emulator === undefined ? await auth.getRequestHeaders().catch(rejectCredentials) : [];
    return fetch(`${endpoint}/${path}`, {
      ...init,
      headers: { ...Object.fromEntries(credentials), ...extra },
    });
  }

  return {
    async put(key, bytes, signal) {
      const path = `upload/${objects}?uploadType=media&name=${encodeURIComponent(key)}`;
      const md5 = (await md5Of(bytes)).toString("base64");
      const { body, headers } = uploadOf(bytes, {
        "content-type": "application/octet-stream",
        "x-goog-hash": `md5=${md5}`,
      });
      const { md5Hash } = await jsonOf<{ md5Hash?: string }>(
        await send(path, { method: "POST", body, signal }, headers),
      );
      if ((md5Hash ?? md5) !== md5) throw new Error("the object was corrupted in transit");
    },
    async get(key, start, end, signal) {
      const path = `download/${objects}/${encodeURIComponent(key)}?alt=media`;
      return bodyOf(await send(path, { signal }, { range: `bytes=${start}-${end - 1}` }));
    },
    async delete(key, signal) {
      await bodyOf(
        await send(`${objects}/${encodeURIComponent(key)}`, { method: "DELETE", signal }),
        404,
      );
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
  return JSON.parse(new TextDecoder().decode(await bodyOf(response))) as T; // proof: the API's documented shape
}
