// Debian's kcat, whose librdkafka requires specific old API versions.

import { kcatFamily } from "./kcat_driver.ts";
import { roundTrips } from "./scenario.ts";

roundTrips(kcatFamily);
