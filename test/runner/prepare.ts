// `bun test/runner/prepare.ts STEP` builds something that several test files share, so that files
// running in parallel do not each build it.

import { setUp } from "../../release/build/toolchain.ts";
import { kafkaLibs } from "../harness/tools/kafka_jars.ts";
import { confluentPackage } from "../harness/tools/confluent.ts";

const step = process.argv[2];
if (step === "library") await setUp();
else if (step === "kafka") kafkaLibs();
else if (step === "confluent") confluentPackage();
else throw new Error("usage: bun test/runner/prepare.ts library|kafka|confluent");
process.exit(0);
