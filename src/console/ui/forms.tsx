// Form controls, dialogs and the actions that change the cluster.

import { useMutation } from "@tanstack/preact-query";
import { Search, X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { queryClient } from "../api/queries.ts";
import { Failure } from "./layout.tsx";

/** Returns the text of a form's control by name, or "". */
export type Fields = (name: string) => string;

export function fieldsOf(form: HTMLFormElement): Fields {
  const data = new FormData(form);
  return (name) => {
    const value = data.get(name);
    return typeof value === "string" ? value : "";
  };
}

export function Field(props: {
  label: string;
  hint?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <div class="field">
      <label>
        <span>{props.label}</span>
        {props.children}
      </label>
      {props.hint && <small>{props.hint}</small>}
    </div>
  );
}

export function Select(props: {
  readonly label: string;
  readonly options: readonly (string | readonly [value: string, label: string])[];
  readonly name?: string;
  readonly value?: string;
  readonly hint?: ComponentChildren;
  readonly onChange?: (value: string) => void;
}) {
  const pairs = props.options.map((each) => (typeof each === "string" ? [each, each] : each));
  return (
    <Field label={props.label} hint={props.hint}>
      <select
        name={props.name}
        aria-label={props.label}
        onChange={(event) => props.onChange?.(event.currentTarget.value)}
      >
        {pairs.map(([value, label]) => (
          <option key={value} value={value} selected={value === props.value}>
            {label}
          </option>
        ))}
      </select>
    </Field>
  );
}

export function Checkbox(props: {
  label: string;
  isChecked: boolean;
  isDisabled?: boolean;
  onChange: (isChecked: boolean) => void;
}) {
  return (
    <label class="row checkbox">
      <input
        type="checkbox"
        checked={props.isChecked}
        disabled={props.isDisabled}
        onChange={(event) => props.onChange(event.currentTarget.checked)}
      />
      {props.label}
    </label>
  );
}

export function SearchBox(props: {
  label: string;
  value: string;
  onInput: (text: string) => void;
}) {
  return (
    <div class="search">
      <Search />
      <input
        type="search"
        aria-label={props.label}
        placeholder={props.label}
        value={props.value}
        onInput={(event) => props.onInput(event.currentTarget.value)}
      />
    </div>
  );
}

/** A modal dialog. The browser traps the focus, closes it on Escape and restores the focus. */
export function Dialog(props: {
  title: string;
  kind?: "wide" | "drawer" | undefined;
  onClose: () => void;
  children: ComponentChildren;
}) {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    ref.current?.showModal();
    ref.current?.querySelector<HTMLElement>("input, select, textarea")?.focus();
  }, []);
  return (
    <dialog ref={ref} class={props.kind} aria-label={props.title} onClose={props.onClose}>
      <header>
        <h2>{props.title}</h2>
        <button type="button" class="icon" aria-label="Close" onClick={() => ref.current?.close()}>
          <X />
        </button>
      </header>
      {props.children}
    </dialog>
  );
}

function toast(message: string): void {
  const element = Object.assign(document.createElement("div"), { textContent: message });
  document.getElementById("toasts")?.replaceChildren(element);
  setTimeout(() => element.remove(), 5000);
}

/** Runs a change, shows the message that it returns, and refreshes what is on the screen. */
export function useChange() {
  return useMutation({
    mutationFn: (change: () => Promise<string | null>) => change(),
    onSuccess(message) {
      if (message === null) return;
      toast(message);
      void queryClient.invalidateQueries();
    },
  });
}

interface FormProps {
  /** The label of the submit button. */
  readonly verb: string;
  readonly isDestructive?: boolean;
  readonly isDisabled?: boolean;
  /** Stays in sight beside the buttons, like an error. When it appears, it replaces an earlier error. */
  readonly notice?: ComponentChildren;
  readonly onInput?: () => void;
  /** Returns a confirmation for the user, or null to stay open. An error is shown in the form. */
  readonly onSubmit: (field: Fields, form: HTMLFormElement) => Promise<string | null>;
  readonly children: ComponentChildren;
}

/** The body of a dialog, which closes when the change succeeds. */
export function Form(props: FormProps) {
  const { verb, isDestructive, isDisabled, notice, onSubmit, children } = props;
  const change = useChange();
  // A second Enter can arrive before the button is rendered as disabled.
  const isRunning = useRef(false);
  useLayoutEffect(() => {
    if (notice && change.isError) change.reset();
  }, [Boolean(notice)]);
  const close = (element: Element) => element.closest("dialog")?.close();
  return (
    <form
      autocomplete="off"
      onInput={() => props.onInput?.()}
      onSubmit={(event) => {
        event.preventDefault();
        if (isRunning.current) return;
        isRunning.current = true;
        const form = event.currentTarget;
        change.mutate(() => onSubmit(fieldsOf(form), form), {
          onSuccess: (message) => message !== null && close(form),
          onSettled: () => (isRunning.current = false),
        });
      }}
    >
      <div class="stack padded">{children}</div>
      <footer>
        {change.error === null ? notice : <Failure error={change.error} />}
        <button type="button" onClick={(event) => close(event.currentTarget)}>
          Cancel
        </button>
        <button
          type="submit"
          class={isDestructive ? "primary danger" : "primary"}
          disabled={isDisabled || change.isPending}
        >
          {verb}
        </button>
      </footer>
    </form>
  );
}

/** A button that opens its children in a dialog. */
export function Action(props: {
  label: string;
  title?: string;
  icon?: ComponentChildren;
  class?: string;
  kind?: "wide";
  children: ComponentChildren;
}) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <button type="button" class={props.class} onClick={() => setOpen(true)}>
        {props.icon}
        {props.label}
      </button>
      {isOpen && (
        <Dialog title={props.title ?? props.label} kind={props.kind} onClose={() => setOpen(false)}>
          {props.children}
        </Dialog>
      )}
    </>
  );
}

/** A destructive action whose dialog has one paragraph. */
export function Confirm(
  props: Pick<FormProps, "verb" | "onSubmit" | "children"> & { subject: string; name?: string },
) {
  return (
    <Action label={props.verb} title={`${props.verb} ${props.subject}?`} class="danger">
      <ConfirmForm {...props}>
        <p>{props.children}</p>
      </ConfirmForm>
    </Action>
  );
}

/** The form of a destructive action. With `name`, the user must type that name first. */
export function ConfirmForm({ name = "", children, ...form }: FormProps & { name?: string }) {
  const [typed, setTyped] = useState("");
  return (
    <Form {...form} isDestructive isDisabled={form.isDisabled === true || typed !== name}>
      {children}
      {name && (
        <Field label={`Type "${name}" to confirm`}>
          <input onInput={(event) => setTyped(event.currentTarget.value)} />
        </Field>
      )}
    </Form>
  );
}

/** Parses `name=value` lines. */
export function parsePairs(text: string): [name: string, value: string][] {
  const lines = text.split(/\r?\n/).filter((line) => line.trim() !== "");
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`"${line}" is invalid. Write one name=value pair per line.`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}

export function download(name: string, parts: BlobPart[]): void {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
