// Produces one record, or imports a file of records.

import { useRef, useState } from "preact/hooks";
import { Utf8Stream } from "../../text/decode.ts";
import { useApi } from "../api/queries.ts";
import { zoneOf } from "../ui/format.ts";
import { Field, type Fields, Form, Select } from "../ui/forms.tsx";
import { PartialImportError } from "./import.ts";
import { newKey, produce, subjectPrefix } from "./produce.ts";
import { partitionOptions } from "./controls.tsx";

/** Whether the file has records as they were stored, which must not be encoded again. */
async function isExport(file: File | undefined): Promise<boolean> {
  if (file === undefined) return false;
  const bytes = new Uint8Array(await file.slice(0, 65_536).arrayBuffer());
  const start = new TextDecoder().decode(new Utf8Stream(file.name).convert(bytes));
  return (
    /^\s*\{.*"(offset":\s*\d|delayed":\s*\{)/.test(start) && !/"(key|value)SchemaId":/.test(start)
  );
}

/** The fields of a delay come before the value, where the footer of a low window cannot hide them. */
function KeyAndDelay() {
  const [when, setWhen] = useState("now");
  const [time, setTime] = useState("");
  const choices = { now: "Now", delay: "After a delay", time: "At a time" };
  return (
    <>
      <div class="columns">
        <Field label="Key">
          <input name="key" class="mono" />
        </Field>
        <Select label="Deliver" name="when" options={Object.entries(choices)} onChange={setWhen} />
      </div>
      {when !== "now" && (
        <div class="columns">
          {when === "delay" ? (
            <Field key={when} label="Delay" hint="Such as 30s, 1h30m or 1w.">
              <input name="delay" required />
            </Field>
          ) : (
            <Field key={when} label="Local time" hint={zoneOf(new Date(time || Date.now()))}>
              <input
                name="time"
                type="datetime-local"
                max="9999-12-30T00:00"
                required
                onInput={(event) => setTime(event.currentTarget.value)}
              />
            </Field>
          )}
          <Field label="ID" hint="Optional. Replaces the delayed record with this ID.">
            <input name="id" class="mono" />
          </Field>
        </div>
      )}
    </>
  );
}

export function ProduceForm(props: {
  topic: string;
  partitionCount: number;
  onProduced: () => void;
}) {
  const [source, setSource] = useState("form");
  const [hasExport, setHasExport] = useState(false);
  // A repeat of the same input is the same write.
  const idempotencyKey = useRef(newKey());
  const registry = useApi("GET /registry/subjects", {}, 0);
  const subjects = registry.data ?? [];
  const formats = [
    ...Object.entries(
      source === "file"
        ? { auto: "As in the file" }
        : { auto: "JSON or text", text: "Text", json: "JSON", base64: "Base64", null: "Null" },
    ),
    ...subjects.map((subject) => [subjectPrefix + subject, `Schema: ${subject}`] as const),
  ];
  const partitioning =
    source === "file"
      ? {
          "": "As in the file",
          keep: "Keep, even if the counts differ",
          "by-key": "By key",
        }
      : { "": "By key" };
  // A record without the topic's schema would stop its consumers.
  const defaultFormat = (part: string) =>
    subjects.includes(`${props.topic}-${part}`) && !(source === "file" && hasExport)
      ? `${subjectPrefix}${props.topic}-${part}`
      : "auto";
  const submit = async (field: Fields, form: HTMLFormElement) => {
    const input = form.querySelector<HTMLInputElement>("[type=file]");
    try {
      return await produce(props.topic, field, input?.files?.[0], idempotencyKey.current);
    } catch (error) {
      // One more click must not import the stored part of the file again.
      if (input !== null && error instanceof PartialImportError) input.value = "";
      throw error;
    } finally {
      props.onProduced();
    }
  };
  return (
    <Form
      verb="Produce"
      isDisabled={!registry.data && !registry.error}
      onInput={() => (idempotencyKey.current = newKey())}
      onSubmit={submit}
    >
      <div class="columns">
        <Select
          label="Source"
          options={[
            ["form", "One record"],
            ["file", "NDJSON file"],
          ]}
          onChange={setSource}
        />
        <Select
          label="Partition"
          name="partition"
          options={[...Object.entries(partitioning), ...partitionOptions(props.partitionCount)]}
        />
      </div>
      <div class="columns">
        <Select
          label="Key format"
          name="keyFormat"
          options={formats}
          value={defaultFormat("key")}
        />
        <Select
          label="Value format"
          name="valueFormat"
          options={formats}
          value={defaultFormat("value")}
        />
      </div>
      {source === "file" ? (
        <Field label="File" hint={'One record per line: {"key": "a", "value": {"n": 1}}'}>
          <input
            type="file"
            required
            onChange={(event) =>
              // The import reports a file that cannot be decoded.
              void isExport(event.currentTarget.files?.[0]).then(setHasExport, () =>
                setHasExport(false),
              )
            }
          />
        </Field>
      ) : (
        <>
          <KeyAndDelay />
          <Field label="Value">
            <textarea name="value" rows={7} spellcheck={false} />
          </Field>
          <Field label="Headers" hint="One name=value pair per line.">
            <textarea name="headers" rows={2} spellcheck={false} />
          </Field>
        </>
      )}
    </Form>
  );
}
