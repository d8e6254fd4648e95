// Dialogs that precede an action, and notifications that report its result.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiRequest, CANCELLED, Refused, dryRun, sendConfirmed, unconfirmed } from "./api.js";
import { type Risk, riskOf } from "./danger.js";
import { parseBytes } from "./format.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";

export interface Field {
  /** The field's name in the API. */
  name: string;
  label: string;
  /** The input type. `size` takes bytes, such as 40G. `several` is a multiple choice, and `one` a choice with all options in view. A `password` and a `document` keep their spaces. */
  kind?: "text" | "number" | "size" | "check" | "choice" | "one" | "several" | "lines" | "document" | "secret" | "password" | "file";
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
  /** The name to type, if the path of `request` has none that the user knows. */
  name?: string;
  /** Returns a notification text for the answer to `request`. */
  done?: (answer: never, values: Values) => ComponentChildren | void;
  /** Replaces `request`: performs the action and returns a notification text. Long actions stop when the dialog closes. */
  act?: (values: Values, isOpen: () => boolean) => Promise<ComponentChildren | void>;
}

const question = signal<Question | undefined>(undefined);
export const openDialog = (asked: Question) => (question.value = asked);

/** Reads the form's values in the API's format. Omits empty fields. */
function read(form: HTMLFormElement, fields: Field[]): Values {
  const data = new FormData(form);
  const values: Values = {};
  for (const { name, kind = "text", label } of fields) {
    const typed = String(data.get(name) ?? "");
    const text = kind === "password" || (kind === "document" && typed.trim()) ? typed : typed.trim();
    if (kind === "check") values[name] = data.has(name);
    else if (kind === "several") values[name] = data.getAll(name);
    else if (kind === "lines") values[name] = text.split("\n").map((line) => line.trim()).filter(Boolean);
    else if (kind === "file") values[name] = data.get(name);
    else if (!text) continue;
    else if (kind === "number") {
      // JSON would turn an invalid number into null, and the server would use its default.
      if (!Number.isFinite(Number(text))) throw new Refused(0, `${label}: enter a number without a unit`, "", name);
      values[name] = Number(text);
    } else if (kind === "size") {
      const size = parseBytes(text);
      if (size === undefined) throw new Refused(0, `${label}: enter a number and a unit, like 40G or 512M`, "", name);
      values[name] = size;
    } else values[name] = text;
  }
  return values;
}

export function Dialog() {
  const [asked, waiting] = [question.value, unconfirmed.value];
  return (
    <>
      {asked && <DialogForm key={asked.title} {...asked} close={() => question.value?.title === asked.title && (question.value = undefined)} />}
      {waiting && (
        <DialogForm key={waiting} title="Do you want to continue?" verb="Continue" request={() => waiting.request} done={waiting.done}
          close={() => (waiting.cancel(), unconfirmed.value === waiting && (unconfirmed.value = undefined))} />
      )}
    </>
  );
}

function DialogForm({ title, about, fields = [], verb, dismiss = "Cancel", account, plan, request, name, done, close, act }: Question & { close: () => void }) {
  const box = useRef<HTMLDialogElement>(null);
  const form = useRef<HTMLFormElement>(null);
  const [wrong, setWrong] = useState<Refused>();
  const [planned, setPlanned] = useState<ComponentChildren>();
  const [isBusy, setBusy] = useState(false);
  const [typedNow, setTyped] = useState("");
  const [risk, setRisk] = useState<Risk>();
  const assessments = useRef(0);
  const { warnings = [], typed } = risk ?? {};

  const withLosses = async (sent: ApiRequest) => riskOf(sent, riskOf(sent).mayLose ? (await dryRun<{ losses: string[] }>(...sent)).losses : [], name);
  const assess = async () => {
    const turn = ++assessments.current;
    const sent = request!(read(form.current!, fields));
    const known = riskOf(sent, [], name);
    setRisk(known);
    // Counting losses may be slow, so an otherwise harmless form does it only when it is submitted.
    const found = known.warnings.length ? await withLosses(sent) : known;
    if (turn === assessments.current) setRisk(found);
  };
  const look = async () => {
    // The form may be incomplete. Submitting it assesses the risk again, and shows any error.
    if (request) assess().catch(() => {});
    if (!plan || !form.current) return;
    try {
      setPlanned(await plan(read(form.current, fields)));
      setWrong(undefined);
    } catch (error) {
      setPlanned(undefined);
      setWrong(error as Refused);
    }
  };
  useEffect(() => {
    box.current?.showModal();
    void look();
  }, []);
  useEffect(() => {
    if (warnings.length) form.current?.querySelector("footer")?.scrollIntoView({ block: "nearest" });
  }, [warnings.length]);
  useEffect(() => {
    const place = form.current?.querySelector("#wrong")?.closest(".field");
    place?.closest("details")?.setAttribute("open", "");
    if (!plan) place?.querySelector<HTMLElement>("[name]")?.focus();
  }, [wrong]);

  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      const isOpen = () => question.value?.title === title;
      const values = read(form.current!, fields);
      const sent = request?.(values);
      if (sent) {
        assessments.current++;
        const found = await withLosses(sent);
        // The user may have closed the dialog while the server counted.
        if (!box.current?.open) return;
        if (found.warnings.some((warning) => !warnings.includes(warning)) || (found.typed && found.typed !== typedNow)) {
          setRisk(found);
          setWrong(undefined);
          setBusy(false);
          return;
        }
      }
      const said = sent ? await sendConfirmed<never>(...sent).then((answer) => done?.(answer, values)) : await act?.(values, isOpen);
      // This leaves another dialog open, if the action has opened one.
      close();
      if (said) note(said);
    } catch (error) {
      setWrong(error as Refused);
      setBusy(false);
    }
  };
  const named = (name: string) => fields.find((field) => field.name === name);
  // A form is flat, so the innermost known part of a path such as `cloud_init.user` is the field.
  const fieldOf = ({ field = "" }: Refused) => field.split(/[.[]/).findLast(named);
  const worded = (text: string) => text.replace(/`(\w+)`/g, (all, name) => (named(name) ? `“${named(name)!.label}”` : all));
  const said = wrong && (
    <p class="wrong" id="wrong" role="alert">
      <Icon of="critical" />
      <span><Text of={worded(wrong.message)} />{wrong.hint && <> – <Text of={worded(wrong.hint)} /></>}</span>
    </p>
  );
  const input = (field: Field) => (
    <Input key={field.name} field={field} wrong={wrong && fieldOf(wrong) === field.name ? said : undefined} />
  );
  return (
    <dialog ref={box} aria-label={title} onClose={close}>
      <form ref={form} onSubmit={submit} onChange={() => void look()} autocomplete="off">
        <h2>{title}</h2>
        {about && <p>{about}</p>}
        {account && <input autocomplete="username" value={account} readOnly hidden />}
        <div class="fields">{fields.filter((field) => !field.isRare).map(input)}</div>
        {fields.some((field) => field.isRare) && (
          <details>
            <summary>More</summary>
            <div class="fields">{fields.filter((field) => field.isRare).map(input)}</div>
          </details>
        )}
        {planned && <div class="plan">{planned}</div>}
        {warnings.length > 0 && <div class="plan" role="alert">{warnings.map((warning) => <p key={warning}><Icon of="warning" /> <Text of={warning} /></p>)}</div>}
        {typed && (
          <div class="field">
            <label for="typed">Type <b>{typed}</b> to confirm</label>
            <input id="typed" value={typedNow} onInput={(event) => setTyped(event.currentTarget.value)} onChange={(event) => event.stopPropagation()} autofocus />
          </div>
        )}
        {wrong && !fieldOf(wrong) && said}
        <footer>
          {dismiss && <button type="button" onClick={() => box.current?.close()}>{dismiss}</button>}
          <button class={warnings.length ? "danger" : "main"} disabled={isBusy || (!!typed && typedNow !== typed)}>
            {isBusy ? "…" : verb}
          </button>
        </footer>
      </form>
    </dialog>
  );
}

function Input({ field, wrong }: { field: Field; wrong?: ComponentChildren }) {
  const { name, label, kind = "text", options = [], value, fallback, required } = field;
  const choices = options.map((option) => (typeof option === "string" ? ([option, option] as const) : option));
  const hint = fallback ? <>{field.hint}{field.hint ? "; " : ""}defaults to {fallback}</> : field.hint;
  if (fallback && kind === "choice") choices.unshift(["", "default"]);
  const id = `field-${name}`;
  // Browsers ignore "off" on a secret, and would fill in the user's login password.
  const autocomplete = kind === "secret" ? "new-password" : field.autocomplete;
  const list = kind === "text" && choices.length ? `${id}-options` : undefined;
  const common = { id, name, required, autocomplete, "aria-invalid": !!wrong, "aria-describedby": wrong ? "wrong" : undefined };
  if (kind === "check") {
    return (
      <div class="field check">
        <input type="checkbox" {...common} defaultChecked={!!value} />
        <label for={id}>{label}</label>
        {hint && <small>{hint}</small>}
        {wrong}
      </div>
    );
  }
  if (kind === "several" || kind === "one") {
    return (
      <fieldset class="field">
        <legend>{label}</legend>
        {choices.map(([option, text]) => (
          <label key={option} class="check">
            <input type={kind === "one" ? "radio" : "checkbox"} name={name} value={option} defaultChecked={[value].flat().includes(option)} />
            {text}
          </label>
        ))}
        {hint && <small>{hint}</small>}
        {wrong}
      </fieldset>
    );
  }
  const isShort = ["number", "size", "choice"].includes(kind);
  return (
    <div class={isShort ? "field short" : "field"}>
      <label for={id}>{label}</label>
      {kind === "choice" ? (
        <select {...common}>
          {choices.map(([option, text]) => (
            <option key={option} value={option} selected={option === value}>{text}</option>
          ))}
        </select>
      ) : kind === "lines" || kind === "document" ? (
        <textarea {...common} rows={3} spellcheck={false}>{value}</textarea>
      ) : kind === "file" ? (
        <input {...common} type="file" />
      ) : kind === "secret" || kind === "password" ? (
        <input {...common} type="password" />
      ) : (
        <input {...common} list={list} inputMode={kind === "number" ? "numeric" : undefined} defaultValue={value as string} spellcheck={false} />
      )}
      {list && <datalist id={list}>{choices.map(([option]) => <option key={option} value={option} />)}</datalist>}
      {hint && <small>{hint}</small>}
      {wrong}
    </div>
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
