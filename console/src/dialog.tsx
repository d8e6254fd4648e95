// Dialogs that precede an action, and notifications that report its result.
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Refused } from "./api.js";
import { parseBytes } from "./format.js";
import { Icon } from "./icons.js";
import { Text } from "./parts.js";

export interface Field {
  /** The field's name in the API. */
  name: string;
  label: string;
  /** The input type. `size` takes bytes, such as 40G. `several` is a multiple choice. */
  kind?: "text" | "number" | "size" | "check" | "choice" | "several" | "lines" | "secret" | "file";
  options?: (string | [value: string, label: string])[];
  value?: string | number | boolean | string[];
  hint?: ComponentChildren;
  required?: boolean;
  /** True for an advanced field, which is hidden at first. */
  isRare?: boolean;
}

export type Values = Record<string, unknown>;

export interface Question {
  title: string;
  about?: ComponentChildren;
  fields?: Field[];
  /** Further fields, which are filled anew whenever the user changes the choice named `on`. That choice needs a `value`. */
  dependent?: { on: string; fields: (chosen: string) => Field[] };
  /** Text that the user must type to confirm an irreversible action. */
  typed?: string;
  /** The checkbox that makes the action irreversible. If set, `typed` is required only while it is ticked. */
  typedIf?: string;
  verb: string;
  /** The text of the button that closes the dialog. Defaults to "Cancel". */
  dismiss?: string;
  isDangerous?: boolean;
  /** Returns what the action would delete or leave out. The action runs only after the user has seen that. */
  losses?: (values: Values) => Promise<string[]>;
  /** Returns a preview of the action, from a dry run. */
  plan?: (values: Values) => Promise<ComponentChildren>;
  /** Performs the action and returns a notification text. Long actions stop when the dialog closes. */
  act: (values: Values, isOpen: () => boolean) => Promise<ComponentChildren | void>;
}

const question = signal<Question | undefined>(undefined);
export const openDialog = (asked: Question) => (question.value = asked);

/** Reads the form's values in the API's format. Omits empty fields. */
function read(form: HTMLFormElement, fields: Field[]): Values {
  const data = new FormData(form);
  const values: Values = {};
  for (const { name, kind = "text", label } of fields) {
    const text = String(data.get(name) ?? "").trim();
    if (kind === "check") values[name] = data.has(name);
    else if (kind === "several") values[name] = data.getAll(name);
    else if (kind === "lines") values[name] = text.split("\n").map((line) => line.trim()).filter(Boolean);
    else if (kind === "file") values[name] = data.get(name);
    else if (!text) continue;
    else if (kind === "number") values[name] = Number(text);
    else if (kind === "size") {
      const size = parseBytes(text);
      if (size === undefined) throw new Refused(0, `${label}: enter a number and a unit, like 40G or 512M`, "", name);
      values[name] = size;
    } else values[name] = text;
  }
  return values;
}

export function Dialog() {
  const asked = question.value;
  return asked ? <DialogForm key={asked.title} {...asked} /> : null;
}

function DialogForm({ title, about, fields: fixed = [], dependent, typed: wanted, typedIf, verb, dismiss = "Cancel", isDangerous, losses, plan, act }: Question) {
  const box = useRef<HTMLDialogElement>(null);
  const form = useRef<HTMLFormElement>(null);
  const [wrong, setWrong] = useState<Refused>();
  const [planned, setPlanned] = useState<ComponentChildren>();
  const [isBusy, setBusy] = useState(false);
  const [typedNow, setTyped] = useState("");
  const [isTicked, setTicked] = useState(false);
  const [lost, setLost] = useState<string[]>([]);
  const [chosen, setChosen] = useState(String(fixed.find(({ name }) => name === dependent?.on)?.value));
  const fields = [...fixed, ...(dependent?.fields(chosen) ?? [])];
  const typed = typedIf && !isTicked ? undefined : wanted;

  const look = async () => {
    if (!plan || !form.current) return;
    try {
      setPlanned(await plan(read(form.current, fields)));
      setWrong(undefined);
    } catch (error) {
      setPlanned(undefined);
      setWrong(error as Refused);
    }
  };
  const change = () => {
    setTicked(!!typedIf && new FormData(form.current!).has(typedIf));
    if (dependent) setChosen(String(new FormData(form.current!).get(dependent.on)));
    if (fields.length) setLost([]);
    void look();
  };
  useEffect(() => {
    box.current?.showModal();
    void look();
    if (!fields.length) losses?.({}).then(setLost, setWrong);
  }, []);
  useEffect(() => {
    if (lost.length) form.current?.querySelector("footer")?.scrollIntoView({ block: "nearest" });
  }, [lost]);

  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      const isOpen = () => question.value?.title === title;
      const values = read(form.current!, fields);
      if (losses) {
        const found = await losses(values);
        // The user may have closed the dialog while the server counted.
        if (!box.current?.open) return;
        if (found.some((loss) => !lost.includes(loss))) {
          setLost(found);
          setWrong(undefined);
          setBusy(false);
          return;
        }
      }
      const said = await act(values, isOpen);
      // The action may have opened another dialog, which must stay open.
      if (isOpen()) question.value = undefined;
      if (said) note(said);
    } catch (error) {
      const refused = error as Refused;
      setWrong(refused);
      setBusy(false);
      if (refused.field) form.current?.querySelector<HTMLElement>(`[name="${refused.field}"]`)?.focus();
    }
  };
  const fieldOf = (refused: Refused) => fields.find(({ name }) => refused.field.split(/[.[]/)[0] === name)?.name;
  const said = wrong && (
    <p class="wrong" id="wrong" role="alert">
      <Icon of="critical" />
      <span><Text of={wrong.message} />{wrong.hint && <> – <Text of={wrong.hint} /></>}</span>
    </p>
  );
  const input = (field: Field) => (
    <Input key={fixed.includes(field) ? field.name : `${field.name} ${chosen}`} field={field} wrong={wrong && fieldOf(wrong) === field.name ? said : undefined} />
  );
  return (
    <dialog ref={box} aria-labelledby="question" onClose={() => (question.value = undefined)}>
      <form ref={form} onSubmit={submit} onChange={change} autocomplete="off">
        <h2 id="question">{title}</h2>
        {about && <p>{about}</p>}
        <div class="fields">{fields.filter((field) => !field.isRare).map(input)}</div>
        {fields.some((field) => field.isRare) && (
          <details>
            <summary>More</summary>
            <div class="fields">{fields.filter((field) => field.isRare).map(input)}</div>
          </details>
        )}
        {planned && <div class="plan">{planned}</div>}
        {lost.length > 0 && <div class="plan" role="alert"><ul>{lost.map((loss) => <li key={loss}>{loss}</li>)}</ul></div>}
        {typed && (
          <div class="field">
            <label for="typed">Type <b>{typed}</b> to confirm</label>
            <input id="typed" value={typedNow} onInput={(event) => setTyped(event.currentTarget.value)} autofocus />
          </div>
        )}
        {wrong && !fieldOf(wrong) && said}
        <footer>
          <button type="button" onClick={() => box.current?.close()}>{dismiss}</button>
          <button class={isDangerous || lost.length ? "danger" : "main"} disabled={isBusy || (!!typed && typedNow !== typed)}>
            {isBusy ? "…" : lost.length && !isDangerous ? `${verb} anyway` : verb}
          </button>
        </footer>
      </form>
    </dialog>
  );
}

function Input({ field, wrong }: { field: Field; wrong?: ComponentChildren }) {
  const { name, label, kind = "text", options = [], value, hint, required } = field;
  const choices = options.map((option) => (typeof option === "string" ? ([option, option] as const) : option));
  const id = `field-${name}`;
  const common = { id, name, required, "aria-invalid": !!wrong, "aria-describedby": wrong ? "wrong" : undefined };
  if (kind === "check") {
    return (
      <div class="field check">
        <input type="checkbox" {...common} defaultChecked={!!value} />
        <label for={id}>{label}</label>
        {wrong}
      </div>
    );
  }
  if (kind === "several") {
    return (
      <fieldset class="field">
        <legend>{label}</legend>
        {choices.map(([option, text]) => (
          <label key={option} class="check">
            <input type="checkbox" name={name} value={option} defaultChecked={Array.isArray(value) && value.includes(option)} />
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
      ) : kind === "lines" ? (
        <textarea {...common} rows={3} spellcheck={false}>{value}</textarea>
      ) : kind === "file" ? (
        <input {...common} type="file" />
      ) : kind === "secret" ? (
        <input {...common} type="password" />
      ) : (
        <input {...common} inputMode={kind === "number" ? "numeric" : undefined} defaultValue={value as string} spellcheck={false} />
      )}
      {hint && <small>{hint}</small>}
      {wrong}
    </div>
  );
}

interface Note {
  id: number;
  text: ComponentChildren;
  isWrong: boolean;
}
const notes = signal<Note[]>([]);
let lastNote = 0;
/** Display time of a success notification. Errors stay until the user closes them. */
const NOTE_MS = 6000;

export function note(text: ComponentChildren, isWrong = false) {
  const id = ++lastNote;
  notes.value = [...notes.value.slice(-3), { id, text, isWrong }];
  if (!isWrong) setTimeout(() => drop(id), NOTE_MS);
}
const drop = (id: number) => (notes.value = notes.value.filter((one) => one.id !== id));

/** Shows an API error as a notification. */
export function showError(error: unknown) {
  const { message, hint } = error as Refused;
  note(<><Text of={message} />{hint && <> – <Text of={hint} /></>}</>, true);
}

export const Notes = () => (
  <div class="notes" role="status">
    {notes.value.map(({ id, text, isWrong }) => (
      <p key={id} class={isWrong ? "wrong" : ""}>
        <Icon of={isWrong ? "critical" : "ok"} />
        <span>{text}</span>
        <button class="bare" aria-label="Close" onClick={() => drop(id)}><Icon of="close" /></button>
      </p>
    ))}
  </div>
);
