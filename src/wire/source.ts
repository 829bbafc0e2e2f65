// Builds the source of a generated function: indented lines and unique local names.

export class Source {
  readonly #lines: string[] = [];
  #depth = 1;
  #names = 0;

  line(text: string): void {
    this.#lines.push("  ".repeat(this.#depth) + text);
  }

  open(text: string): void {
    this.line(text);
    this.#depth += 1;
  }

  /** Closes a block. Text that ends in "{", such as "} else {", opens the next one. */
  close(text = "}"): void {
    this.#depth -= 1;
    this.line(text);
    if (text.endsWith("{")) this.#depth += 1;
  }

  /** Returns a local name that is unique within the function. */
  local(prefix: string): string {
    this.#names += 1;
    return `${prefix}${this.#names}`;
  }

  text(): string {
    return this.#lines.join("\n");
  }
}
