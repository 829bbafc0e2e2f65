// Evaluates cron expressions for the core, which has no time zone data.

import type { Effects } from "../../contracts/host/node_contract.ts";

export const nextCronTime: Effects["nextCronTime"] = (expression, timeZone, after) => {
  try {
    const next = Bun.cron.parse(expression, after, { tz: timeZone });
    return next?.getTime() ?? `the cron expression "${expression}" matches no date`;
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    const reason = error.message.replace(/^Bun\.cron: |^Invalid cron expression: /, "");
    return `the cron expression "${expression}" in time zone ${timeZone} is invalid: ${reason}`;
  }
};
