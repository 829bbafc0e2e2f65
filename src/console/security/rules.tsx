// The parts that the pages of ACLs and quotas share.

import { useState } from "preact/hooks";
import { unknownUserWarning } from "../../text/suggestion.ts";
import { useList } from "../api/queries.ts";
import { sentence } from "../api/wording.ts";
import { plural } from "../ui/format.ts";
import { Field } from "../ui/forms.tsx";
import { Notice } from "../ui/layout.tsx";

const shownMax = 5;

/** Warns about an unknown user while it is typed. On blur, the hint would move the button being clicked. */
export function UserField(props: { isRequired?: boolean; example?: string }) {
  const [user, setUser] = useState("");
  const users = useList("GET /v1/users", {}, 0).data?.map(({ name }) => name) ?? [];
  return (
    <Field label="User" hint={user && sentence(unknownUserWarning(user, users) ?? "")}>
      <input
        name="user"
        required={props.isRequired}
        placeholder={props.example}
        onInput={(event) => setUser(event.currentTarget.value)}
      />
    </Field>
  );
}

/** Lists the stored rules that, according to the node, can never match. */
export function IneffectiveRules<T extends { readonly problem?: string }>(props: {
  noun: string;
  rules: readonly T[];
  nameOf: (rule: T) => string;
}) {
  const found = props.rules.filter(({ problem }) => problem !== undefined);
  if (found.length === 0) return null;
  return (
    <div class="padded">
      <Notice tone="warn" title={`${plural(found.length, props.noun)} can never match`}>
        {found.slice(0, shownMax).map((rule) => (
          <p>
            {props.nameOf(rule)}: {rule.problem}.
          </p>
        ))}
      </Notice>
    </div>
  );
}
