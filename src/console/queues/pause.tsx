// The button that pauses or resumes a queue.

import { request } from "../api/request.ts";
import { Action, Form } from "../ui/forms.tsx";

export function Pause({ group, isPaused }: { readonly group: string; readonly isPaused: boolean }) {
  const verb = isPaused ? "Resume" : "Pause";
  const submit = async () => {
    const route = isPaused ? "POST /v1/groups/:group/resume" : "POST /v1/groups/:group/pause";
    await request(route, { params: { group } });
    return `${verb}d ${group}`;
  };
  return (
    <Action label={verb} title={`${verb} queue ${group}?`}>
      <Form verb={verb} onSubmit={submit}>
        <p>
          {isPaused
            ? "The workers get the waiting jobs at once."
            : "No worker gets a job until you resume the queue. Running jobs finish, and new jobs can still be sent."}
        </p>
      </Form>
    </Action>
  );
}
