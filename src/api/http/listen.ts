// Starts the server of an Elysia app.

import type { Elysia } from "elysia";

export type Server = NonNullable<Elysia["server"]>;

/**
 * Unlike `app.listen`, this lets the app be collected once its server has stopped. Elysia's `beforeExit`
 * listener would keep it, and each certificate reload starts another app of about 2 MB.
 */
export function listen(
  app: { listen: (options: Parameters<Elysia["listen"]>[0]) => { readonly server: Server | null } },
  options: Exclude<Parameters<Elysia["listen"]>[0], string | number>,
): Server {
  const earlier = process.listeners("beforeExit");
  // In development mode, Bun responds to an uncaught error with its stack and source code.
  const { server } = app.listen({ ...options, development: false });
  for (const listener of process.listeners("beforeExit"))
    if (!earlier.includes(listener)) process.off("beforeExit", listener);
  if (server === null) throw new Error("the HTTP server did not start");
  return server;
}
