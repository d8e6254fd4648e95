// Dialogs that precede an action, and notifications that report its result. The form inside a dialog is in form.tsx.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { type ApiRequest, CANCELLED, type Refused, unconfirmed } from "./api.js";
import { Icon } from "./icons.js";
import { lazy } from "./lazy.js";
import { Text } from "./parts.js";

export interface Field {
  /** The field's name in the API. */
  name: string;
  label: string;
  /** The input type. `size` takes bytes, such as 40G. `several` is a multiple choice, and `one` a choice with all options in view. A `password` and a `document` keep their spaces. `names` picks several of many options. */
  kind?: "text" | "number" | "size" | "check" | "choice" | "one" | "several" | "names" | "lines" | "document" | "secret" | "password" | "file";
  /** The choices, or the suggestions for a text. */
  options?: (string | [value: string, label: string])[];
  value?: string | number | boolean | string[];
  /** The server's default, from `DEFAULTS`. The form shows it, and sends nothing unless the user enters a value. */
  fallback?: string;
  hint?: ComponentChildren;
  required?: boolean;
  autocomplete?: "current-password" | "new-password" | "one-time-code";
  /** True for an advanced field, which is hidden at first. */
  isRare?: boolean;
  /** True if the field takes half a row. Numbers, sizes and choices do so by default. */
  isShort?: boolean;
  /** True if a field of the kind `names` also accepts names that are not among its options. */
  allowsNew?: boolean;
  /** Returns true if the field applies, given the form's other values. Otherwise it is absent, and counts as empty. */
  when?: (values: Values) => boolean;
  /** The name under which the API reports errors in this field, if it differs from `name`. */
  sentAs?: string;
}

export type Values = Record<string, unknown>;

export interface Question {
  title: string;
  about?: ComponentChildren;
  fields?: Field[];
  verb: string;
  /** The text of the button that closes the dialog. Defaults to "Cancel". An empty text omits the button. */
  dismiss?: string;
  /** The user whose password the form asks for. Password managers choose their entry by it. */
  account?: string;
  /** Returns a preview of the action, from a dry run. */
  plan?: (values: Values) => Promise<ComponentChildren>;
  /** Builds the request that the form sends. The form shows its dangers, and demands the name if it cannot be undone. */
  request?: (values: Values) => ApiRequest;
  /** Builds the request whose command line the form shows, if `act` replaces `request`. */
  equivalent?: (values: Values) => ApiRequest;
  /** Returns a summary, which the user sees before `request` is sent. An error leads back to the fields. */
  summary?: (values: Values) => Promise<ComponentChildren>;
  /** Opens the previous step. */
  back?: () => void;
  /** The name to type, if the path of `request` has none that the user knows. */
  name?: string;
  /** Returns a notification text for the answer to `request`. */
  done?: (answer: never, values: Values) => ComponentChildren | void;
  /** Replaces `request`: performs the action and returns a notification text. Long actions stop when the dialog closes. */
  act?: (values: Values, isOpen: () => boolean) => Promise<ComponentChildren | void>;
}

const question = signal<Question | undefined>(undefined);
export const openDialog = (asked: Question) => (question.value = asked);

const forms = lazy(() => import("./form.js"));

export function Dialog() {
  const [asked, waiting] = [question.value, unconfirmed.value];
  const DialogForm = forms.value?.DialogForm;
  if (!DialogForm) return null;

  return (
    <>
      {asked && <DialogForm key={asked.title} {...asked} notify={note} close={() => question.value?.title === asked.title && (question.value = undefined)} />}
      {waiting && (
        <DialogForm key={waiting} title="Do you want to continue?" verb="Continue" request={() => waiting.request} done={waiting.done} notify={note}
          close={() => (waiting.cancel(), unconfirmed.value === waiting && (unconfirmed.value = undefined))} />
      )}
    </>
  );
}

interface Note {
  id: number;
  text: ComponentChildren;
  tone: "ok" | "warning" | "critical";
}
const notes = signal<Note[]>([]);
let lastNote = 0;
/** Display time of a success notification. Warnings and errors stay until the user closes them. */
const NOTE_MS = 6000;

export function note(text: ComponentChildren, tone: Note["tone"] = "ok") {
  const id = ++lastNote;
  if (notes.value.length > 3) drop((notes.value.find((one) => one.tone === "ok") ?? notes.value[0]!).id);
  notes.value = [...notes.value, { id, text, tone }];
  if (tone === "ok") setTimeout(() => drop(id), NOTE_MS);
}
const drop = (id: number) => (notes.value = notes.value.filter((one) => one.id !== id));

/** Number of warnings that fit into a notification. */
const MAX_WARNINGS = 3;

/** Shows the warnings in the answer to an accepted request, if it has any. */
export function warn(warnings: string[] = []) {
  const rest = warnings.length > MAX_WARNINGS ? [`And ${warnings.length - MAX_WARNINGS} more.`] : [];
  if (warnings.length) note(<Text of={[...warnings.slice(0, MAX_WARNINGS), ...rest].join(" ")} />, "warning");
}

/** Shows an API error as a notification. */
export function showError(error: unknown) {
  if (error === CANCELLED) return;
  const { message, hint } = error as Refused;
  note(<><Text of={message} />{hint && <> – <Text of={hint} /></>}</>, "critical");
}

export const Notes = () => (
  <div class="notes" role="status">
    {notes.value.map(({ id, text, tone }) => (
      <p key={id} class={tone === "critical" ? "wrong" : tone}>
        <Icon of={tone} />
        <span>{text}</span>
        <button class="bare" aria-label="Close" onClick={() => drop(id)}><Icon of="close" /></button>
      </p>
    ))}
  </div>
);
