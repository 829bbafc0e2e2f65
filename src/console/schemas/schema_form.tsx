// Checks a schema for compatibility and registers it.

import { useMutation } from "@tanstack/preact-query";
import { useLocation } from "preact-iso/router";
import { type Output, request } from "../api/request.ts";
import { Field, type Fields, fieldsOf, Form, Select } from "../ui/forms.tsx";
import { indentJson } from "../ui/json_text.ts";
import { Failure, Notice } from "../ui/layout.tsx";
import { href } from "../ui/location.ts";

export type Version = Output<"GET /registry/subjects/:subject/versions/:version">;

const formats = ["AVRO", "PROTOBUF", "JSON"] as const;

export function sourceOf({ schema, schemaType }: Version): string {
  return schemaType === "PROTOBUF" ? schema : indentJson(schema);
}

/** A new version starts from `base` and keeps its references. */
export function SchemaForm({ base }: { readonly base?: Version }) {
  const router = useLocation();
  const inputOf = (field: Fields) => ({
    params: { subject: field("subject") },
    body: {
      schema: field("schema"),
      schemaType: formats.find((format) => format === field("format")) ?? "AVRO",
      references: base?.references ?? [],
    },
  });
  const check = useMutation({
    mutationFn: (field: Fields) =>
      request("POST /registry/compatibility/subjects/:subject/versions", {
        ...inputOf(field),
        query: { verbose: "true" },
      }),
  });
  const verdict = check.data?.is_compatible ? (
    <Notice tone="good" title="Compatible" />
  ) : (
    <Notice tone="bad" title="Incompatible">
      {check.data?.messages?.join("\n")}
    </Notice>
  );
  const notice = check.error ? <Failure error={check.error} /> : check.data && verdict;
  const register = async (field: Fields) => {
    check.reset();
    const { id } = await request("POST /registry/subjects/:subject/versions", inputOf(field));
    router.route(href("schemas", field("subject")));
    return `Registered schema ${id}`;
  };
  return (
    <Form verb="Register" notice={notice} onSubmit={register}>
      <div class="columns">
        <Field label="Subject">
          <input
            name="subject"
            required
            readOnly={base !== undefined}
            defaultValue={base?.subject ?? ""}
            placeholder="orders-value"
          />
        </Field>
        <Select label="Format" name="format" options={formats} value={base?.schemaType ?? "AVRO"} />
      </div>
      <Field label="Schema">
        <textarea
          name="schema"
          aria-label="Schema"
          required
          rows={16}
          spellcheck={false}
          defaultValue={base ? sourceOf(base) : ""}
          onInput={() => check.reset()}
        />
      </Field>
      {base && (
        <div class="row">
          <button
            type="button"
            disabled={check.isPending}
            onClick={({ currentTarget: { form } }) => form && check.mutate(fieldsOf(form))}
          >
            Check compatibility
          </button>
        </div>
      )}
    </Form>
  );
}
