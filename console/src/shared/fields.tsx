// The kinds of fields in a form: how each is drawn, and how its value is read.
import type { ComponentChildren } from "preact";
import { Refused } from "./api.js";
import type { Field, Values } from "./dialog.js";
import { parseBytes, splitNames } from "./format.js";
import { NamePicker } from "./picker.js";

/** Number of options up to which a multiple choice has a box for each. */
const MAX_BOXES = 8;

const isPicked = ({ kind, options = [] }: Field) =>
  kind === "names" || (kind === "several" && options.length > MAX_BOXES && options.every((option) => typeof option === "string"));

/** Returns the picked names, and those that the user has typed without picking them. */
function readNames(data: FormData, { name, label, options = [], value, allowsNew }: Field) {
  const names = [...new Set(splitNames(data.getAll(name)))];
  const known: unknown[] = [options, value].flat();
  const unknown = names.find((one) => !allowsNew && !known.includes(one));
  if (unknown) throw new Refused(0, `${label}: “${unknown}” is not in the list`, "", name);
  return names;
}

/** Reads the form's values in the API's format. Omits empty fields. */
export function read(form: HTMLFormElement, fields: Field[]): Values {
  const data = new FormData(form);
  const values: Values = {};
  for (const field of fields) {
    const { name, kind = "text", label } = field;
    const typed = String(data.get(name) ?? "");
    const text = kind === "password" || (kind === "document" && typed.trim()) ? typed : typed.trim();
    if (kind === "check") values[name] = data.has(name);
    else if (isPicked(field)) values[name] = readNames(data, field);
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

export function Input({ field, wrong }: { field: Field; wrong?: ComponentChildren }) {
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
  if (kind === "one" || (kind === "several" && !isPicked(field))) {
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
  const isShort = field.isShort ?? ["number", "size", "choice"].includes(kind);
  return (
    <div class={isShort ? "field short" : "field"}>
      <label for={id}>{label}</label>
      {isPicked(field) ? (
        <NamePicker input={common} label={label} options={options as string[]} initial={splitNames(value)} allowsNew={field.allowsNew} />
      ) : kind === "choice" ? (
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
