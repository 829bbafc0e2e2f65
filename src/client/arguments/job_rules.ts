// The options that describe and select the jobs of a queue.

import { ifExistsValues, jobAttemptsMax, priorityLast } from "../../contracts/log/jobs.ts";
import {
  int32From,
  integerBetween,
  integerFrom,
  millisecondsFrom,
  oneOf,
  text,
  textOrBytes,
} from "./arguments.ts";

export const jobRules = {
  id: text,
  ifExists: oneOf(...ifExistsValues),
  priority: integerBetween(1, priorityLast),
  attempts: integerBetween(1, jobAttemptsMax),
  backoffMs: millisecondsFrom(0),
};
export const oneJobRules = { id: text, offset: integerFrom(0), partition: int32From(0) };
export const selectionRules = { ...oneJobRules, key: textOrBytes };
