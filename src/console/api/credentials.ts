// Keeps a login across reloads, and shares it with the browser's other tabs for the same node.
// There is no cookie, so another site cannot make the browser send an authenticated request.

import { connection } from "./request.ts";

/** Carries null to request the Authorization header, and the header in response. */
const tabs = new BroadcastChannel("login");

/** Every logout changes the key, so reopening a closed tab does not restore its login. */
function storageKey(): string {
  return `authorization:${localStorage.getItem("loggedOutAt") ?? 0}`;
}

/** `authorization` is the value of the Authorization header, or null to forget it. */
export function setCredentials(authorization: string | null): void {
  connection.authorization = authorization;
  sessionStorage.clear();
  if (authorization !== null) sessionStorage.setItem(storageKey(), authorization);
}

/** Must run before the first request. */
export function restoreCredentials(): void {
  setCredentials(sessionStorage.getItem(storageKey()));
  tabs.addEventListener("message", ({ data }) => {
    const authorization = sessionStorage.getItem(storageKey());
    if (data === null && authorization !== null) tabs.postMessage(authorization);
  });
  window.addEventListener("storage", ({ key }) => key === "loggedOutAt" && location.reload());
  // A page in the back/forward cache may have missed a logout.
  window.addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
}

/** Passes the first response of a logged-in tab to `use`. Returns a function that stops waiting. */
export function requestCredentials(use: (authorization: string) => void): () => void {
  const stop = () => tabs.removeEventListener("message", onMessage);
  const onMessage = ({ data }: MessageEvent<string | null>) => {
    if (data === null) return;
    stop();
    use(data);
  };
  tabs.addEventListener("message", onMessage);
  tabs.postMessage(null);
  return stop;
}

/** Logs out every tab. */
export function logOut(): void {
  setCredentials(null);
  localStorage.setItem("loggedOutAt", String(Date.now()));
  location.replace("/console");
}
