// Test tiers. `plain` (`bun run test`) needs only Node. `system` (`test:system`) may use
// root and system packages, and has the tests that are too slow for a first run. `long`
// (`test:release` and `soak`) is too slow for CI.

export const tiers = ["plain", "system", "long"] as const;
export type Tier = (typeof tiers)[number];

/** The only programs on the PATH of a plain test: what a machine that cloned this repository has. */
export const plainPrograms: readonly string[] = [
  ...["node", "npm", "npx", "git", "sh", "bash", "tar", "gzip", "setpriv"],
  ...["cat", "env", "head", "nice", "sleep", "sync", "true", "uname"],
];

/** Throws in the plain tier, even on a machine where `requirement` is available. */
export function needSystemTier(requirement: string): void {
  if (process.env["TEST_TIER"] !== "plain") return;
  throw new Error(
    `"bun run test" must not depend on ${requirement}; start the test's name with "[system]"`,
  );
}

/** Throws unless the process runs as root. `purpose` completes "root is required to ...". */
export function needRoot(purpose: string): void {
  needSystemTier("root");
  if (process.getuid?.() === 0) return;
  throw new Error(
    `root is required to ${purpose}; run as root (in a container, with CAP_SYS_ADMIN)`,
  );
}
