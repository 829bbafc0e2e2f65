// One subject: its versions, the difference between two of them, and its compatibility level.

import { diffLines } from "diff";
import { Plus } from "lucide-preact";
import { useLocation } from "preact-iso/router";
import { useApi } from "../api/queries.ts";
import { request } from "../api/request.ts";
import { Code } from "../ui/code.tsx";
import { count, unknown } from "../ui/format.ts";
import { Action, Confirm, type Fields, Form, Select } from "../ui/forms.tsx";
import { Card, Empty, Loaded, Page, Stats } from "../ui/layout.tsx";
import { href, useParams } from "../ui/location.ts";
import { SchemaForm, sourceOf, type Version } from "./schema_form.tsx";

const levels = [
  "BACKWARD",
  "BACKWARD_TRANSITIVE",
  "FORWARD",
  "FORWARD_TRANSITIVE",
  "FULL",
  "FULL_TRANSITIVE",
  "NONE",
] as const;

function useVersion(subject: string, version: string) {
  return useApi(
    "GET /registry/subjects/:subject/versions/:version",
    { params: { subject, version } },
    0,
  );
}

function Diff({ from, to }: { readonly from: string; readonly to: Version }) {
  const render = (old: Version) => {
    const changes = diffLines(sourceOf(old), sourceOf(to), {
      timeout: 1000,
      oneChangePerToken: true,
    });
    if (changes === undefined)
      return <Empty title="Too many changes">View the versions separately.</Empty>;
    return (
      <pre class="code diff" tabIndex={0}>
        {changes.map(({ added, removed, value }) => {
          if (added) return <ins class="good">+ {value}</ins>;
          return removed ? <del class="bad">- {value}</del> : <span>{`  ${value}`}</span>;
        })}
      </pre>
    );
  };
  return <Loaded query={useVersion(to.subject, from)}>{render}</Loaded>;
}

function Actions({ current, level }: { readonly current: Version; readonly level: string }) {
  const router = useLocation();
  const params = { subject: current.subject };
  const remove = async () => {
    await request("DELETE /registry/subjects/:subject", { params });
    router.route(href("schemas"));
    return `Deleted subject ${current.subject}`;
  };
  const setLevel = async (field: Fields) => {
    await request("PUT /registry/config/:subject", {
      params,
      body: { compatibility: field("level") },
    });
    return `The compatibility level is ${field("level")}`;
  };
  return (
    <>
      <Confirm verb="Delete" subject={`subject ${current.subject}`} onSubmit={remove}>
        This soft-deletes all versions. Existing records can still be decoded.
      </Confirm>
      <Action label="Compatibility">
        <Form verb="Save" onSubmit={setLevel}>
          <Select
            label="Level"
            name="level"
            options={levels}
            value={level}
            hint="Applies to new versions."
          />
        </Form>
      </Action>
      <Action label="New version" icon={<Plus />} class="primary" kind="wide">
        <SchemaForm base={current} />
      </Action>
    </>
  );
}

export function SubjectPage({ subject }: { readonly subject: string }) {
  const [view, update] = useParams({ version: "latest", compare: "" });
  const params = { subject };
  const versions =
    useApi("GET /registry/subjects/:subject/versions", { params }, 10_000).data ?? [];
  const config = useApi(
    "GET /registry/config/:subject",
    { params, query: { defaultToGlobal: "true" } },
    0,
  );
  const level = config.data?.compatibilityLevel ?? unknown;
  const current = useVersion(subject, view.version);
  const options = versions
    .toReversed()
    .map((version) => [`${version}`, `Version ${version}`] as const);
  return (
    <Page
      title={subject}
      parent={["Schemas", href("schemas")]}
      actions={current.data && <Actions current={current.data} level={level} />}
    >
      <Stats
        values={{
          Format: current.data ? (current.data.schemaType ?? "AVRO") : unknown,
          "Schema ID": current.data?.id ?? unknown,
          Versions: count(versions.length),
          Compatibility: level,
        }}
      />
      <Card>
        <div class="toolbar controls">
          <Select
            label="Version"
            options={[["latest", "Latest"], ...options]}
            value={view.version}
            onChange={(version) => update({ version })}
          />
          <Select
            label="Compare with"
            options={[["", "None"], ...options]}
            value={view.compare}
            onChange={(compare) => update({ compare })}
          />
          {current.data?.references?.map((each) => (
            <a href={`${href("schemas", each.subject)}?version=${each.version}`}>
              References {each.name}
            </a>
          ))}
        </div>
        <Loaded query={current}>
          {(version) =>
            view.compare ? (
              <Diff from={view.compare} to={version} />
            ) : (
              <Code text={sourceOf(version)} isJson={version.schemaType !== "PROTOBUF"} />
            )
          }
        </Loaded>
      </Card>
    </Page>
  );
}
