// The log levels of one node, exposed as Kafka's `broker-loggers` config resource (KIP-412). As in
// Kafka, a change applies to this process only and is not persisted.

/** Log4j's level names, from the most to the least verbose. */
export const loggerLevels: readonly string[] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];

/** `kafka.request.logger` logs every completed request at DEBUG. */
export const loggerNames: readonly string[] = ["kafka.controller", "kafka.request.logger", "root"];

export class Loggers {
  /** `audit` is not among the names above, so a client cannot turn it off. */
  readonly #levels = new Map([
    ["audit", "INFO"],
    ["kafka.request.logger", "WARN"],
  ]);
  #logsRequests = false;

  /** Whether `kafka.request.logger` has DEBUG enabled. Cached, because every response checks it. */
  get logsRequests(): boolean {
    return this.#logsRequests;
  }

  levelOf(logger: string): string {
    return this.#levels.get(logger) ?? this.#levels.get("root") ?? "INFO";
  }

  /** A null level makes the logger inherit the level of `root`. */
  setLevel(logger: string, level: string | null): void {
    if (level === null) this.#levels.delete(logger);
    else this.#levels.set(logger, level);
    this.#logsRequests = this.isEnabled("kafka.request.logger", "DEBUG");
  }

  isEnabled(logger: string, level: string): boolean {
    return loggerLevels.indexOf(level) >= loggerLevels.indexOf(this.levelOf(logger));
  }
}
