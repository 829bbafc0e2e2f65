// Makes signed links (ADR 170). Only the HTTP API has that request, so this is the client's one use of
// HTTP, with the same login and TLS settings as its Kafka connections (ADR 326).

import type { IncomingMessage } from "node:http";
import type { RequestOptions } from "node:https";
import { text } from "node:stream/consumers";
import { ErrorCode } from "../base/error_code.ts";
import { fieldOf } from "./arguments/arguments.ts";
import { KafkaError, UnreachableError, UsageError } from "./errors.ts";
import type { Network } from "./network/network.ts";
import { advertisedHttpUrls } from "./network/http_urls.ts";

export type LinkOptions = ({ readonly key: string } | { readonly allKeys: true }) & {
  /** From one second to seven days. Default one hour. */
  readonly lifetimeMs?: number | undefined;
};

export interface JobLinkOptions {
  readonly id: string;
  /** From one second to seven days. Default one hour. */
  readonly lifetimeMs?: number | undefined;
}

export interface Link {
  /** Append this to the URL at which browsers reach a node or its proxy. It is a secret. */
  readonly path: string;
  readonly expiresAt: Date;
}

export class LinkRequests {
  readonly #network: Network;
  readonly #urls: readonly string[];
  /** Requests go to this URL until it fails. */
  #working: string | null = null;

  /** Without `urls`, it uses those that the nodes advertise. */
  constructor(network: Network, urls: readonly string[]) {
    this.#network = network;
    this.#urls = urls.map((url) => url.replace(/\/$/, ""));
  }

  create(topic: string, options: LinkOptions): Promise<Link> {
    return this.#create(topic, `/v1/topics/${topic}/links`, options);
  }

  createForJob(topic: string, group: string, options: JobLinkOptions): Promise<Link> {
    return this.#create(topic, `/v1/groups/${encodeURIComponent(group)}/links`, {
      topic,
      ...options,
    });
  }

  #create(topic: string, path: string, options: object): Promise<Link> {
    const body = JSON.stringify(options);
    return this.#network.withRetries(async () => {
      let failure: Error = new UsageError(
        "link: no node advertises an HTTP address for this machine; set server.http_addr on the nodes, or pass httpUrls to new Client",
      );
      for await (const base of this.#candidates()) {
        try {
          const link = linkOf(base, topic, await this.#post(base, path, body));
          this.#working = base;
          return link;
        } catch (error) {
          if (!(error instanceof UnreachableError)) throw error;
          [failure, this.#working] = [error, null];
        }
      }
      throw failure;
    });
  }

  async *#candidates(): AsyncGenerator<string> {
    const working = this.#working;
    if (working !== null) yield working;
    for await (const url of this.#urls.length > 0 ? this.#urls : advertisedHttpUrls(this.#network))
      if (url !== working) yield url;
  }

  /** It uses Node's own modules, because `fetch` cannot be given a CA or a client certificate. */
  async #post(base: string, path: string, body: string): Promise<HttpResponse> {
    const { tls, sasl, connectTimeoutMs, requestTimeoutMs } = this.#network.options;
    const isSecure = base.startsWith("https:");
    if (tls !== false && !isSecure)
      throw new UsageError(`link: the client uses TLS, so ${base} must use https`);
    const { request } = isSecure ? await import("node:https") : await import("node:http");
    const { serverName, ...tlsOptions } = typeof tls === "boolean" ? {} : tls;
    const authorization =
      sasl?.mechanism === "OAUTHBEARER"
        ? `Bearer ${await sasl.token()}`
        : sasl && `Basic ${Buffer.from(`${sasl.username}:${sasl.password}`).toString("base64")}`;
    const timeoutMs = this.#urls.length === 1 ? requestTimeoutMs : connectTimeoutMs;
    const options: RequestOptions = {
      ...(tlsOptions as RequestOptions), // proof: node:tls takes any Uint8Array as PEM
      ...(serverName !== undefined && { servername: serverName }),
      method: "POST",
      headers: { "content-type": "application/json", ...(authorization && { authorization }) },
      signal: AbortSignal.timeout(Math.min(Math.ceil(timeoutMs), 0x7fffffff)),
    };
    try {
      const response = await new Promise<IncomingMessage>((resolve, reject) =>
        request(base + path, options, resolve)
          .on("error", reject)
          .end(body),
      );
      return { status: response.statusCode ?? 0, body: await text(response) };
    } catch (error) {
      // The error for a host with several addresses has only a code.
      const reason = String(fieldOf(error, "message") || fieldOf(error, "code"));
      const isLate = options.signal?.aborted;
      throw new UnreachableError(base, isLate ? `no response within ${timeoutMs} ms` : reason);
    }
  }
}

interface HttpResponse {
  readonly status: number;
  readonly body: string;
}

function linkOf(base: string, topic: string, { status, body }: HttpResponse): Link {
  const json = parseOrNull(body);
  const path = fieldOf(json, "path");
  if (status === 201 && typeof path === "string")
    return { path, expiresAt: new Date(String(fieldOf(json, "expiresAt"))) };
  const detail = fieldOf(json, "detail");
  const reason = typeof detail === "string" ? detail : `HTTP status ${status}`;
  if (status === 429 || status >= 500) throw new UnreachableError(base, reason);
  if (status === 401) throw new KafkaError(ErrorCode.SASL_AUTHENTICATION_FAILED, base, reason);
  if (status === 403)
    throw new KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, `topic ${topic}`, reason);
  throw new UsageError(`link: ${base} rejected the request: ${reason}`);
}

/** A proxy's error page is not JSON. */
function parseOrNull(body: string): unknown {
  try {
    return JSON.parse(body);
  } catch {
    return null;
  }
}
