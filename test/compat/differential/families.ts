// The command families of the differential test.

import { accessFamily } from "./families/access.ts";
import { brokerConfigFamily, configFamily } from "./families/configs.ts";
import { consumerGroupFamily } from "./families/consumer_groups.ts";
import { groupFamily } from "./families/groups.ts";
import { optionalApiFamily } from "./families/optional_apis.ts";
import { recordFamily } from "./families/records.ts";
import { shareGroupFamily } from "./families/share_groups.ts";
import { topicFamily } from "./families/topics.ts";
import { transactionFamily } from "./families/transactions.ts";
import type { Family } from "./family.ts";

export const families: readonly Family[] = [
  recordFamily,
  groupFamily,
  transactionFamily,
  consumerGroupFamily,
  topicFamily,
  configFamily,
  brokerConfigFamily,
  accessFamily,
  optionalApiFamily,
  shareGroupFamily,
];
