// The form that declares a queue.

import { useLocation } from "preact-iso/router";
import { request } from "../api/request.ts";
import { Field, type Fields, Form, Select } from "../ui/forms.tsx";
import { href } from "../ui/location.ts";

const orders = ["key", "none"] as const;

export function QueueForm() {
  const router = useLocation();
  const declare = async (field: Fields) => {
    const topic = field("topic").trim();
    const order = orders.find((each) => each === field("order"));
    const { group, holdsJobs } = await request("PUT /v1/queues/:topic", {
      params: { topic },
      body: {
        ...(field("group").trim() !== "" && { group: field("group").trim() }),
        ...(order !== undefined && { orderBy: order }),
        ...(field("attempts") !== "" && { attempts: Number(field("attempts")) }),
        ...(field("backoff") !== "" && { backoffMs: Math.round(1000 * Number(field("backoff"))) }),
      },
    });
    router.route(href("groups", group));
    return `Declared queue ${topic}${holdsJobs ? "" : ", but retention still deletes its unfinished jobs"}`;
  };
  return (
    <Form verb="Declare" onSubmit={declare}>
      <Field
        label="Topic"
        hint="The topic and a dead-letter topic are created if they are missing. An existing queue keeps each setting that you leave empty."
      >
        <input name="topic" required maxLength={249} />
      </Field>
      <Field label="Group">
        <input name="group" maxLength={255} placeholder="The topic's name" />
      </Field>
      <Select
        label="Order"
        name="order"
        options={[
          ["", "Unchanged (none in a new queue)"],
          ["key", "By key"],
          ["none", "None"],
        ]}
        hint="By key, the jobs of each key run one at a time and in order, and the partition count is fixed."
      />
      <div class="columns">
        <Field label="Attempts">
          <input name="attempts" type="number" min={2} placeholder="5" />
        </Field>
        <Field label="First backoff in seconds">
          <input name="backoff" type="number" min={0} step="any" placeholder="1" />
        </Field>
      </div>
    </Form>
  );
}
