// Produces one record, or imports a file of records.

import { useRef, useState } from "preact/hooks";
import { Utf8Stream } from "../../text/decode.ts";
import { useApi } from "../api/queries.ts";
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
          <Field label="Key">
            <input name="key" class="mono" />
          </Field>
          <Field label="Value">
            <textarea name="value" rows={7} spellcheck={false} />
          </Field>
          <Field label="Headers" hint="One name=value pair per line.">
            <textarea name="headers" rows={2} spellcheck={false} />
          </Field>
          <div class="columns">
            <Field label="Delay" hint="Such as 30s, 10m or 3d. Empty for none.">
              <input name="delay" />
            </Field>
            <Field label="ID" hint="Replaces the delayed record with this ID.">
              <input name="id" class="mono" />
            </Field>
          </div>
        </>
      )}
    </Form>
  );
}
