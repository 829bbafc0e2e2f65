// Reads server-sent events one at a time.

export interface ServerEvent {
  readonly event?: string;
  readonly id?: string;
  readonly retry?: string;
  readonly data?: ReturnType<typeof JSON.parse>;
}

export async function openEvents(url: string, headers: Record<string, string> = {}) {
  const abort = new AbortController();
  const response = await fetch(url, {
    headers: { accept: "text/event-stream", ...headers },
    signal: abort.signal,
  });
  async function* read(): AsyncGenerator<ServerEvent, undefined> {
    let text = "";
    for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
      const blocks = (text + chunk).split("\n\n");
      text = blocks.pop() ?? "";
      for (const block of blocks) {
        const lines = block.matchAll(/^(\w+): (.*)$/gm);
        const { data, ...rest } = Object.fromEntries(lines.map(([, name, value]) => [name, value]));
        yield { ...rest, ...(data !== undefined && { data: JSON.parse(data) }) };
      }
    }
  }
  const events = read();
  /** Returns undefined once the stream has ended. */
  const next = async (): Promise<ServerEvent | undefined> => (await events.next()).value;
  /** Skips the events of other types. */
  const nextOf = async (type: string): Promise<ServerEvent> => {
    for (let each = await next(); each !== undefined; each = await next()) {
      if (each.event === type) return each;
      if (each.event === "error") throw new Error(JSON.stringify(each.data));
    }
    throw new Error(`the stream has ended without an event of type ${type}`);
  };
  return {
    status: response.status,
    headers: response.headers,
    next,
    nextOf,
    /** The values of the next `count` records. */
    async values(count: number): Promise<unknown[]> {
      const values = [];
      while (values.length < count) values.push((await nextOf("record")).data.value);
      return values;
    },
    [Symbol.dispose]: () => abort.abort(),
  };
}
