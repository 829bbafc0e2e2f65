// Turns erasure on for a topic, erases a key, and shows how far that has come.

import { useState } from "preact/hooks";
import { keyErasureConfig } from "../../contracts/operations/keys.ts";
import { describeErasing, erasureStateMeanings } from "../../text/erasures.ts";
import { useApi, useList } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { localTime, plural } from "../ui/format.ts";
import { Confirm, fieldsOf } from "../ui/forms.tsx";
import { Badge, Card, Empty, Loaded } from "../ui/layout.tsx";
import { Table } from "../ui/table.tsx";

const tones = { none: "neutral", hidden: "warn", removed: "warn", erased: "good" } as const;

function TurnOn({ topic }: { readonly topic: string }) {
  const turnOn = async () => {
    const body = { config: { [keyErasureConfig]: "true" } };
    await request("PATCH /v1/topics/:topic", { params: { topic }, body });
    return `Turned erasure on for ${topic}`;
  };
  const action = (
    <Confirm verb="Turn on" subject={`erasure for ${topic}`} onSubmit={turnOn}>
      Erasure cannot be turned off again. The topic then stays on the nodes in full, also with
      tiered storage, and can neither be compacted nor have a queue. This step erases nothing yet.
    </Confirm>
  );
  return (
    <Card title="Erase a key" actions={action}>
      <Empty title="Erasure is off for this topic">
        Turn it on to delete all records of one key, for example when a customer asks for that.
      </Empty>
    </Card>
  );
}

function Status({ topic, recordKey }: { readonly topic: string; readonly recordKey: string }) {
  const input = { params: { topic }, query: { key: recordKey } };
  const status = useApi("GET /v1/topics/:topic/erasures", input);
  return (
    <Loaded query={status}>
      {({ state, waitsFor, requestedAt, deadline }) => (
        <Table
          label="Erasure"
          rows={Object.entries({
            Key: <span class="mono">{recordKey}</span>,
            State: (
              <>
                <Badge tone={tones[state]}>{state}</Badge> {erasureStateMeanings[state]}
              </>
            ),
            ...(waitsFor !== null && { "Waits for": waitsFor }),
            ...(requestedAt !== null && { Requested: localTime(requestedAt) }),
            ...(deadline !== null && { Deadline: localTime(deadline) }),
          })}
          keyOf={([name]) => name}
          columns={() => [
            { title: "Field", width: 130, kind: "wrap", cell: ([name]) => name },
            { title: "Content", kind: "wrap", cell: ([, content]) => content },
          ]}
        />
      )}
    </Loaded>
  );
}

function EraseCard({ topic }: { readonly topic: string }) {
  // The key is not in the URL, which the browser's history would keep.
  const [key, setKey] = useState("");
  const erase = async () => {
    const input = { params: { topic }, body: { keys: [key] } };
    const { canceledCount } = await request("POST /v1/topics/:topic/erasures", input);
    return `Erased ${key}, and canceled ${plural(canceledCount, "waiting record")}`;
  };
  const actions = (
    <>
      <form
        class="row"
        autocomplete="off"
        onSubmit={(event) => {
          event.preventDefault();
          setKey(fieldsOf(event.currentTarget)("key"));
        }}
      >
        <input name="key" class="mono" aria-label="Exact key" placeholder="Exact key" />
        <button type="submit">Check</button>
      </form>
      {key !== "" && (
        <Confirm verb="Erase" subject={`the key ${key}`} name={key} onSubmit={erase}>
          {describeErasing(topic)}
        </Confirm>
      )}
    </>
  );
  return (
    <Card title="Erase a key" actions={actions}>
      {key === "" ? (
        <Empty title="Enter a key">Check whether the key is erased, and then erase it.</Empty>
      ) : (
        <Status key={key} topic={topic} recordKey={key} />
      )}
    </Card>
  );
}

export function ErasureTab({ topic }: { readonly topic: string }) {
  const { data, error } = useList("GET /v1/topics/:topic/config", { params: { topic } });
  // A user may be allowed to erase keys, and not to read the configs.
  if (data === undefined && error === null) return null;
  const isOff = data?.every(({ name, value }) => name !== keyErasureConfig || value !== "true");
  return isOff ? <TurnOn topic={topic} /> : <EraseCard topic={topic} />;
}
