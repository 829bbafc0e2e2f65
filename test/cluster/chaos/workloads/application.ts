// The scenario's client processes. No supervisor restarts them, so an exit fails the run.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { compileJava } from "../../../compat/clients/java_driver.ts";
import { jvm, libsOf } from "../../../compat/exactly_once/applications.ts";
import { kafkaVersion } from "../../../harness/tools/kafka_jars.ts";
import { Child } from "../../../harness/process/child.ts";
import type { Fixture } from "../workload.ts";

function installLibs(): string {
  return libsOf(
    ["io.debezium", "debezium-connector-postgres", "3.8.0.Final"],
    ["org.apache.kafka", "connect-runtime", kafkaVersion],
  );
}

export async function billingCommand(): Promise<string[]> {
  const libs = installLibs();
  const classes = await compileJava(join(import.meta.dir, "Billing.java"), libs);
  return jvm(`${classes}:${libs}/*`, "Billing");
}

export function connectCommand(): string[] {
  return jvm(`${installLibs()}/*`, "org.apache.kafka.connect.cli.ConnectDistributed");
}

export class Application {
  readonly #launch: () => Child;
  #child: Child | null;
  #mayExit = false;

  constructor({ tasks, cleanup, logFolder }: Fixture, name: string, command: readonly string[]) {
    const logPath = join(logFolder, `${name}.log`);
    this.#launch = () => new Child({ command, cwd: logFolder, logPath });
    this.#child = this.#launch();
    cleanup.defer(() => this.#kill());
    tasks.repeat(name, 500, () => {
      if (this.#child?.running === false && !this.#mayExit)
        throw new Error(`it exited:\n${this.#child.log().slice(-4000)}`);
    });
  }

  /** Starts `command` with the path of a properties file as its argument. */
  static withProperties(
    fixture: Fixture,
    name: string,
    command: readonly string[],
    properties: Readonly<Record<string, string | number | boolean>>,
  ): Application {
    const path = join(fixture.logFolder, `${name}.properties`);
    const lines = Object.entries(properties).map(([key, value]) => `${key}=${value}\n`);
    writeFileSync(path, lines.join(""));
    return new Application(fixture, name, [...command, path]);
  }

  allowExit(): void {
    this.#mayExit = true;
  }

  signal(name: NodeJS.Signals): void {
    this.#child?.kill(name);
  }

  /** Sends SIGTERM and returns the exit code. Call `allowExit` first. */
  async stop(): Promise<number | undefined> {
    return this.#child?.stop();
  }

  async killAndRestart(): Promise<void> {
    await this.#kill();
    this.#child = this.#launch();
  }

  async #kill(): Promise<void> {
    const child = this.#child;
    this.#child = null;
    child?.kill("SIGKILL");
    await child?.exited;
  }
}
