import { expect, test } from "bun:test";
import { type Client, UsageError } from "../client/client.ts";
import { CommandExit } from "./command_error.ts";
import { WaitingExport } from "./export_waiting.ts";
import { RegistrySchemas } from "./export_schemas.ts";

/** During a rolling upgrade, the delay topic's leader may count its records but be unable to list them. */
function exportFromOldLeader(count: number): Promise<void> {
  const delays = {
    describe: async () => ({ count }),
    scan() {
      throw new UsageError("node 2 has no API ListDelayed");
    },
  };
  const client = { admin: { delays } } as unknown as Client;
  return new WaitingExport(client, "reminders", new RegistrySchemas({}, "reminders")).write(
    1,
    async () => {},
  );
}

test("export: a leader that cannot list waiting records fails only a topic that has some", async () => {
  await exportFromOldLeader(0);
  await expect(exportFromOldLeader(3)).rejects.toMatchObject({
    code: CommandExit.failed,
    message: expect.stringContaining("the export lacks 3 waiting records"),
    next: expect.stringContaining("--no-waiting"),
  });
});
